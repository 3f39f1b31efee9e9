"""Real applications on an ensemble. Their scripts are in tests/apps."""

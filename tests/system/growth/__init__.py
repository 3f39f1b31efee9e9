"""What every command and route costs at a usual size and at ten times that, and what idle servers cost."""

"""Real clients whose writes are refused: for a full disk, the memory limit, or a hard quota."""

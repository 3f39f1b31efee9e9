"""Tests that start real servers of Quorate and of Apache ZooKeeper. Start them with `run`."""

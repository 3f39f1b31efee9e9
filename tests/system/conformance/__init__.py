"""Comparisons with Apache ZooKeeper, as its clients and tools see it."""

"""Quorate together with Apache ZooKeeper: in one ensemble, on the same files, and during a migration."""

"""Servers, clients, networks and disks for all suites."""

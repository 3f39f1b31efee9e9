"""Damaged, hung, full and replaced disks of real servers cost no write and no lock."""

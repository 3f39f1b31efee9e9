"""Backups to a real S3 store and to mocks of S3, GCS and Azure, and their restoration."""

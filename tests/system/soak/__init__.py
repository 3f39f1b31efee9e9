"""Servers with default settings live within their volumes and their memory."""

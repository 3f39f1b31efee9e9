"""Tenants with real applications, under load, and with servers that do not know them."""

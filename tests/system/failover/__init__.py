"""The failover of an ensemble with very many sessions and watches."""

"""The shapes of four-letter words, AdminServer commands and metrics."""

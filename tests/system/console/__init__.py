"""`quorate console` in Chromium, with both products."""

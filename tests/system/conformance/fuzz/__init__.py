"""Random sessions on two servers, and their comparison."""

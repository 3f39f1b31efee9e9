"""What `status`, the logs, the metrics and the alerts say in faults and in health, judged by real clients."""

"""The commands of the manual as they are printed, and the mistakes that their steps allow."""

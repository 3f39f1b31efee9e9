"""Scripts for the command line, and their transcripts."""

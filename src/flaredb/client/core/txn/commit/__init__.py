"""The commit: its stages, its forms, the check of its reads, and the retry policy. Begin with stages.py."""

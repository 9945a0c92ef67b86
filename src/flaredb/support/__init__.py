"""Help with Python and the operating system that any layer may use. It knows nothing of the database."""

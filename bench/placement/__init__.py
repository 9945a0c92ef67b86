"""PD's real scheduling in virtual time, around a model of stores and their load."""

"""The replicas of a store: what each consists of, and how it is created, checked and destroyed."""

"""A directory as a database: its files, and how programs share its servers (docs/design/deploy.md#directories)."""

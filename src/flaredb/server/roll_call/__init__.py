"""The roll call, in which PD's leader collects the facts for the health verdict (docs/design/deploy.md#health)."""

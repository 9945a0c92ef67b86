"""The console's data browser (docs/design/deploy.md#console)."""

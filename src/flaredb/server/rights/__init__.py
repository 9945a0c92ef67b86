"""Rights by prefix (docs/design/deploy.md#rights): the checks of stores and of PD."""

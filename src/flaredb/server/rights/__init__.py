"""Rights by prefix (ADR 73): the checks of stores and of PD."""

"""Placement by CPU time: how full the stores are, the plan that evens them out, and how it is carried out."""

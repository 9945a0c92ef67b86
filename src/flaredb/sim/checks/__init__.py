"""What must hold: invariants after each step, convergence after the faults, and consistent histories of clients."""

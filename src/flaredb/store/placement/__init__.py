"""The store's side of placement: reports to PD, its orders, and the routes that it knows."""

"""Lock resolution: finds the status of the transaction behind a lock, and finishes it if its client is gone."""

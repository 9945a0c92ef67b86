"""What clients, administrators and backups do during a run, with the checks that only one of them needs."""

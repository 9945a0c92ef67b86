"""Clients of gRPC services of other processes, and the gRPC transport that they share (docs/design/clients.md)."""

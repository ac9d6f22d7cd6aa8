"""The benchmark harness: servers, clients, measurements, and the report."""

"""Measures what a light client notices of its neighbors."""

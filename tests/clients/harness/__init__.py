"""The test harness: the broker under test, the clients, and polling with a deadline."""

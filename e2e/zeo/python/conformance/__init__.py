"""Runs the published test suites of ZEO and ZODB against a standalone node."""

"""Sends the same random requests to stock runzeo and to a node, and compares the replies."""

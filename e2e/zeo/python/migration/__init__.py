"""Moves databases in and out with the commands of the manual."""

"""Drivers of the terminal client, quipu."""

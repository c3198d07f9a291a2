"""Auditors, witnesses and forgers of the message log."""

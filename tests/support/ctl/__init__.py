"""Drivers of quipuctl."""

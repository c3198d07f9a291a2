"""Facilities of the operating system: namespaces, file systems, terminals and nginx."""

"""Stand-ins for the outside services and proxies that Quipu connects to."""

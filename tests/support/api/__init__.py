"""Clients of the server's protocols, independent of libquipu."""

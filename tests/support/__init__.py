"""The Python code that the test suites and the benchmarks share. See tests/README.md."""

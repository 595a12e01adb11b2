"""All tests. The folders are named like the packages that they test."""

"""The operator's library: everything that the command line does to a vault.

Nothing here parses options, prints, asks a question or knows an exit code. A function returns its
result as a value, reports progress through a callback, and raises an error from `errors.py`. The
package is internal to this project.
"""

"""Tests of the command line: options, prompts, output and exit codes."""

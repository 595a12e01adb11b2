"""Tests of the SDK, which registers and recovers keys."""

"""Tests of creating a backup."""

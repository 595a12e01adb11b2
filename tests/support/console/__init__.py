"""Helpers that open the web console in a browser and inspect the page."""

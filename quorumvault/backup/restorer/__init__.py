"""Restores backups: from a manifest to files in the target.

The *target* is the folder to restore to. Files are first written to a hidden *staging folder*
inside it, whose subfolder `tree` (the *staging tree*) holds them until they are moved into place.
"""

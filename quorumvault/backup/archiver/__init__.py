"""Makes backups: from files to chunks, stored objects and a manifest.

A *source* is a file or folder that the user wants backed up. A *walk* lists all files of the
sources. A *pass* is a walk that also reads and uploads the changed files, and one backup may need
several passes. A *pack* is a chunk that holds many small files. A *checkpoint* is an unfinished
backup from which a later pass continues. A *moment* is the point in time as of which all SQLite
databases of a backup are saved. An *entry* describes one file, folder or symlink in a backup. A
backup is *confirmed* once its device has checked that no other device will delete its chunks.
"""

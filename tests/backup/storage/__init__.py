"""Tests of the storages for backups: folders, S3, WebDAV, SFTP and Google Drive."""

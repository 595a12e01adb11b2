"""Issuing and renewing certificates, and replacing the certificate authority."""

"""Issues, renews and lists certificates, and replaces the certificate authority."""

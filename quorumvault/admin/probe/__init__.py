"""The probe, which uses the vault as a client does and measures every step."""

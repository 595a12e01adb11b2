"""Delivers the audit trail to sinks (audit.md), and account events to tenants (events.md)."""

"""Delivers the audit trail to sinks, and account events to tenants (docs/events.md)."""

"""Tests of the operator's library: certificates, members, doctor, deployment and restores."""

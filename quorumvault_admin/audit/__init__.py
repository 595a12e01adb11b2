"""Reading and verifying audit trails, and the trail of the cluster directory."""

"""The members of a cluster: who they are, replacing one, and changing its addresses."""

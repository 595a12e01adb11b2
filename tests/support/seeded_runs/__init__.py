"""What the search with lying nodes and the search with honest nodes share."""

"""Long trials, which run before a release or by hand. pytest collects them only by name."""

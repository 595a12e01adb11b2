"""The benchmarks that run from a checkout. They build on `chaos.bench`, which users run."""

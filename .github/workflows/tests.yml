name: Tests

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # some tests run earlier releases
      - uses: mamba-org/setup-micromamba@v3
      # Warnings are errors, and each new clippy has new ones.
      - run: rustup toolchain install 1.100.1 --profile minimal --component clippy,rustfmt --target wasm32-unknown-unknown && rustup default 1.100.1
      # The tests install programs into /usr/local, and mount file systems.
      - run: sudo --preserve-env env "PATH=$PATH" make test-all
      # `make gate` accepts this result (docs/internals/releasing.md).
      - if: always()
        uses: actions/upload-artifact@v7
        with:
          name: result
          path: dist/gate

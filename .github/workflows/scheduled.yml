# The search runs every night. The gate and the platforms run every week (docs/internals/releasing.md).
name: Long tests

on:
  schedule:
    - cron: "17 1 * * *"
    - cron: "17 3 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long-tests:
    strategy:
      fail-fast: false
      matrix:
        target: ${{ fromJSON(github.event.schedule == '17 1 * * *' && '["search"]' || '["gate", "platforms"]') }}
    runs-on: [self-hosted, linux] # the tests install packages of Debian 12
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # some tests run earlier releases
      - uses: mamba-org/setup-micromamba@v3
      - run: rustup toolchain install 1.95.0 --profile minimal --component clippy,rustfmt && rustup default 1.95.0
      - if: matrix.target == 'search'
        run: sudo --preserve-env env "PATH=$PATH" make search MINUTES=300
      - if: matrix.target == 'gate'
        run: sudo --preserve-env env "PATH=$PATH" make gate
      - if: matrix.target == 'platforms'
        run: sudo --preserve-env env "PATH=$PATH" make platforms
      - if: always()
        uses: actions/upload-artifact@v6
        with:
          name: logs-${{ matrix.target }}
          path: |
            dist/gate
            dist/platform-logs
            dist/search

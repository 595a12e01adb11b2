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
  weekly:
    if: github.event.schedule != '17 1 * * *'
    strategy:
      fail-fast: false
      matrix:
        part:
          - nodes
          - engines
          - incidents
          - sites
          - clients
          - compose
          - compose-chaos
          - debian
          - compose-upgrade
          - kubernetes
          - releases
          - python-hosts
          - podman
          - ios-link
          - backups
          - other
          - test-all
          - platforms
    runs-on: [self-hosted, linux] # the tests install packages of Debian 12
    timeout-minutes: 720
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # some tests run earlier releases
      - uses: mamba-org/setup-micromamba@v3
      - run: rustup toolchain install 1.100.1 --profile minimal --component clippy,rustfmt && rustup default 1.100.1
      - if: matrix.part != 'platforms'
        run: sudo --preserve-env env "PATH=$PATH" make gate ARGS=${{ matrix.part }}
      - if: matrix.part == 'platforms'
        run: sudo --preserve-env env "PATH=$PATH" make platforms
      - if: always()
        uses: actions/upload-artifact@v7
        with:
          name: results-${{ matrix.part }}
          path: |
            tools/runs/gate-record.jsonl
            dist/gate
            dist/platform-logs

  search:
    if: github.event.schedule == '17 1 * * *'
    runs-on: [self-hosted, linux]
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v3
      - run: rustup toolchain install 1.100.1 --profile minimal --component clippy,rustfmt && rustup default 1.100.1
      # A cache cannot be changed, so each run saves a new one and restores the newest.
      - id: history
        uses: actions/cache/restore@v6
        with:
          path: .search-history.json
          key: search-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: search-
      - run: sudo --preserve-env env "PATH=$PATH" make search MINUTES=300
      - if: always()
        uses: actions/cache/save@v6
        with:
          path: .search-history.json
          key: ${{ steps.history.outputs.cache-primary-key }}
      - if: always()
        uses: actions/upload-artifact@v7
        with:
          name: logs-search
          path: dist/search

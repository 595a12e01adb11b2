# Builds the parts of a release that need other machines, and attaches them to a draft (docs/internals/releasing.md).
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  image:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v7
      - run: make package-image
      - uses: actions/upload-artifact@v7
        with:
          name: release-image-${{ matrix.runner }}
          path: dist/platforms

  python-source:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      - run: make client-source && mv dist/quorumvault_client-*.tar.gz client.tar.gz
      - uses: actions/upload-artifact@v7
        with:
          name: source
          path: client.tar.gz

  # The settings are in deploy/client/pyproject.toml. Each Linux runner also builds the wheel for musl.
  python:
    needs: python-source
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15, macos-15-intel, windows-2025, windows-11-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: source
      - run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      - uses: pypa/cibuildwheel@v4.4.0
        with:
          package-dir: client.tar.gz
      - uses: actions/upload-artifact@v7
        with:
          name: release-python-${{ matrix.runner }}
          path: wheelhouse

  android:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v3
      - run: rustup toolchain install 1.100.1 --profile minimal --target aarch64-linux-android,armv7-linux-androideabi,x86_64-linux-android && rustup default 1.100.1
      - run: make -C clients package-android
      - run: sudo chmod 666 /dev/kvm
      - uses: reactivecircus/android-emulator-runner@v2
        with:
          api-level: 29
          arch: x86_64
          script: make -C clients test-android
      - uses: actions/upload-artifact@v7
        with:
          name: release-android
          path: dist/platforms

  # On Linux, the XCFramework is built with the same linker as in the release tests.
  apple:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v3
      - run: rustup toolchain install 1.100.1 --profile minimal --target aarch64-apple-ios,aarch64-apple-ios-sim,x86_64-apple-ios,aarch64-apple-darwin,x86_64-apple-darwin && rustup default 1.100.1
      - run: make -C clients package-apple
      - uses: actions/upload-artifact@v7
        with:
          name: release-apple
          path: dist/platforms

  simulator:
    needs: apple
    runs-on: macos-15
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          name: release-apple
          path: dist/platforms
      - run: make -C clients test-ios

  draft:
    needs: [image, python, android, simulator]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          pattern: release-*
          path: dist/platforms
          merge-multiple: true
      - uses: actions/attest-build-provenance@v4
        with:
          subject-path: dist/platforms/*
      - run: make draft-release "TAG=$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}

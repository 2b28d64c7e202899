name: ci

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/languages
      # scripts/test builds in this folder, where files keep their times.
      - run: sudo install --directory --owner "$USER" /var/cache/abide
      - uses: actions/cache@v5
        with:
          path: |
            ~/.cache/abide
            ~/.cargo/registry
            ~/.m2/repository
            /var/cache/abide
          key: ci-${{ runner.os }}-${{ hashFiles('Cargo.lock') }}-${{ github.sha }}
          restore-keys: ci-${{ runner.os }}-${{ hashFiles('Cargo.lock') }}-
      - run: scripts/test

  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
      - run: brew install maven openssl@3 pkgconf
      - run: ./cluster.sh demo

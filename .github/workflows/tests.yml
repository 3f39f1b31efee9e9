# Runs `tests/run` on Debian, in a privileged container: some tests mount file systems or make network namespaces.
#
# It omits `e2e`: the cluster of tests/e2e/cluster needs the machine itself, with version 1 control groups.
name: tests

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: tests-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  tests:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          # The tests build the last release from its commit.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
      - uses: actions/cache@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        with:
          path: |
            /usr/local/cargo/registry
            ~/.cache/quorate-tools
            target
          key: tests-${{ hashFiles('Cargo.lock') }}
      - run: tests/run --omit e2e

  # The tools of a laptop. Most other tests need Linux.
  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100.1 --profile minimal && rustup default 1.100.1
      - name: local, shell, lock and quorate::testing
        run: |
          cargo test --locked --package quorate --test it -- laptop:: testing:: command_and_its_children_die_with_quorate
          cargo test --locked --package quorate --doc
      - name: the kubectl plugin starts
        run: ln -s quorate target/debug/kubectl-quorate && target/debug/kubectl-quorate --help

# Runs `tests/run --all` in slices, as tests.yml runs `tests/run`, and checks the libraries for security advisories.
#
# It omits `e2e` and `containers`, which need the cluster, and `release`, which boots systemd in a container of its own.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  plan:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      slices: ${{ steps.count.outputs.slices }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - id: count
        run: echo "slices=[$(seq --separator , "$(tests/run --slices)")]" >>"$GITHUB_OUTPUT"

  all:
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        slice: ${{ fromJSON(needs.plan.outputs.slices) }}
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          # The tests build the last release from its commit.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: tests/run --all --slice "$SLICE" --omit e2e,release,containers
        env:
          SLICE: ${{ matrix.slice }}

  advisories:
    runs-on: ubuntu-24.04
    container: rust:1.100-bookworm
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      # Not a part of tests/run, because it downloads the database of advisories, so its result does not depend on the commit.
      - run: cargo install cargo-deny --debug --version 0.20.2 --locked
      - run: cargo deny --config .cargo/deny.toml check advisories

# Runs every tier in shards, and the simulations with seeds that no earlier night has used.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  all:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # The tests create namespaces.
    container: { image: "rust:1.95-bookworm", options: --privileged --init }
    strategy:
      fail-fast: false
      matrix: { shard: [1, 2, 3, 4] }
    env:
      TOWPATH_TEST_LONG: "1"
    steps:
      - uses: actions/checkout@v5
        with: { persist-credentials: false }
      - run: git config --global --add safe.directory "$PWD"
      - uses: actions/setup-go@v6
        with: { go-version: stable, cache: false }
      - uses: mamba-org/setup-micromamba@v2
        with: { init-shell: none }
      - name: Install Helm and Compose
        run: |
          micromamba create -q -y -c conda-forge -p /opt/deployments kubernetes-helm docker-compose
          ln -s /opt/deployments/bin/{helm,docker-compose} /usr/local/bin
      - run: tests/run --all --shard ${{ matrix.shard }}/${{ strategy.job-total }}

  seeds:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container: { image: "rust:1.95-bookworm", options: --init }
    strategy:
      fail-fast: false
      matrix:
        include:
          - { target: "-p towpath-tests --test simulation", base: 1000000 }
          # From this seed on, teams administer both clusters during the migration.
          - { target: "-p towpath-tests --test simulation", base: 1000000000 }
          - { target: "-p towpath-broker --lib", base: 1000000 }
    env:
      CARGO_INCREMENTAL: "0"
      RUST_MIN_STACK: "16777216"
    steps:
      - uses: actions/checkout@v5
        with: { persist-credentials: false }
      - name: Run 10,000 new seeds
        run: |
          first=$((${{ matrix.base }} + GITHUB_RUN_NUMBER * 10000))
          export TOWPATH_SEEDS=$first..$((first + 10000))
          echo "TOWPATH_SEEDS=$TOWPATH_SEEDS"
          cargo test --config .cargo/optimized.toml --locked ${{ matrix.target }} many_seeds -- --ignored --nocapture

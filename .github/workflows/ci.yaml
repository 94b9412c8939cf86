# Runs .ci/run for every change. For a tag vVERSION, also builds and checks the artifacts, and drafts a release.
name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]

permissions:
  contents: read

concurrency:
  group: ${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests create namespaces.
    container: { image: "rust:1.95-bookworm", options: --privileged --init }
    steps:
      - uses: actions/checkout@v5
        with: { persist-credentials: false }
      - run: git config --global --add safe.directory "$PWD"
      - uses: actions/cache@v5
        with:
          path: |
            ~/.cache/towpath
            /usr/local/cargo/registry
          key: fast-${{ hashFiles('Cargo.lock') }}
          restore-keys: fast-
      - run: bash .ci/run

  artifacts:
    if: github.ref_type == 'tag'
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container: { image: "rust:1.95-bookworm", options: --privileged --init --tmpfs /run }
    steps:
      - uses: actions/checkout@v5
        with: { persist-credentials: false }
      - run: git config --global --add safe.directory "$PWD"
      - uses: mamba-org/setup-micromamba@v2
        with: { init-shell: none }
      - name: Install the tools
        run: |
          apt-get update
          apt-get install -y --no-install-recommends bubblewrap buildah debhelper default-jdk-headless gh iproute2 iptables jq kcat \
            libclang-dev libcurl4-openssl-dev libkrb5-dev libsasl2-dev maven mmdebstrap python3-venv systemd-container
      - name: Download the previous release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          tag=$(gh api "repos/$GITHUB_REPOSITORY/releases" --jq 'map(select(.draft or .prerelease | not))[0].tag_name // ""')
          if [ -n "$tag" ]; then
            gh release download "$tag" --pattern '*.deb' --pattern '*.tgz' --dir /tmp/previous
            echo PREVIOUS=/tmp/previous >>"$GITHUB_ENV"
          fi
      - run: packaging/release ${PREVIOUS:+--previous "$PREVIOUS"}
      - uses: actions/upload-artifact@v6
        with: { name: dist, path: target/dist, if-no-files-found: error }

  docker:
    needs: artifacts
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/download-artifact@v7
        with: { name: dist }
      - name: Run the tarball on Amazon Linux 2023
        run: |
          mkdir unpacked
          tar -xf towpath-*-linux-x86_64.tar.gz -C unpacked --strip-components=1
          docker run --rm --network none --volume "$PWD/unpacked:/opt:ro" amazonlinux:2023 /opt/bin/towpath demo --secure
      - name: Run the image
        run: |
          docker load --input towpath-*-image.tar.gz
          docker run --rm --network none --pull never "towpath:${GITHUB_REF_NAME#v}" demo

  # Only this job may write to the repository, and it runs none of the built code.
  draft:
    needs: docker
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with: { name: dist }
      - env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" ./* --repo "$GITHUB_REPOSITORY" --draft --verify-tag --notes "See CHANGELOG.md."

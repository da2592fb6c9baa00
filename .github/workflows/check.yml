# SPDX-License-Identifier: Apache-2.0
# Runs contrib/check and contrib/check --system for each change, and contrib/check --full every night.
# GitHub sets CI=true, so a skipped test is a failure.
name: check

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    name: contrib/check ${{ matrix.option }}
    strategy:
      fail-fast: false
      matrix:
        option: ${{ fromJSON(contains(fromJSON('["push", "pull_request"]'), github.event_name) && '["", "--system"]' || '["--full"]') }}
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ matrix.option == '--full' && 360 || 75 }}
    container:
      image: debian:12
      # The tests create namespaces, mounts and control groups.
      options: --privileged --init --cgroupns=host
      # The tests create overlays in these folders, which the overlay of the container cannot hold.
      volumes:
        - /tmp
        - /var/tmp
    steps:
      - name: Install the programs that the actions need
        run: |
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends ca-certificates curl git
          git config --system --add safe.directory '*'
      - uses: actions/checkout@v4
        with:
          fetch-depth: 2 # The tests of upgrades build the previous commit.
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
          generate-run-shell: false
      - uses: actions/setup-go@v5
        with: { go-version: '1.27', cache: false }
      - uses: actions/setup-java@v4
        with: { distribution: temurin, java-version: '25' }
      - uses: actions/setup-node@v4
        with: { node-version: '26' }
      - uses: dtolnay/rust-toolchain@master
        with: { toolchain: '1.100' }
      - run: contrib/check ${{ matrix.option }}
      - uses: actions/upload-artifact@v4
        if: ${{ !cancelled() }}
        with:
          name: reports${{ matrix.option }}
          path: build/reports

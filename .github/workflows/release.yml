# SPDX-License-Identifier: Apache-2.0
# Builds the release of a tag, tests its packages, and publishes them. docs/HACKING.md describes the steps before the tag.
name: release

on:
  push:
    tags: ['v*']

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container: # as in check.yml
      image: debian:12
      options: --privileged --init --cgroupns=host
      volumes:
        - /tmp
        - /var/tmp
    steps:
      - name: Update the libraries that the packages contain, and install the programs that the actions need
        run: |
          apt-get update -qq
          apt-get upgrade -y -qq
          apt-get install -y -qq --no-install-recommends ca-certificates git ccache
          git config --system --add safe.directory '*'
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
          generate-run-shell: false
      - run: contrib/release "${GITHUB_REF_NAME#v}"
      # The files are stored before the tests install other products.
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: build/dist
          if-no-files-found: error
      - run: contrib/packages --full
      - run: contrib/pytest -n 2 tests/e2e/packaging/test_release.py tests/e2e/cluster/test_rolling_upgrade.py

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: dist
      - run: sha256sum --check SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --notes-file NOTES.md ./*
        env:
          GH_TOKEN: ${{ github.token }}

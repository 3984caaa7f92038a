name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    name: ${{ matrix.steps }}
    runs-on: ubuntu-latest
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        # All steps of .ci/long, split so that each job stays within the time limit.
        steps:
          - simulations
          - race
          - stress
          - model scale rolling
          - explore fuzz compare
          - kubo hf helm workflows vulnerabilities
          - lab doctor nat network roaming services release debian systemd
    # The scripts install Debian packages and create network namespaces, which requires root.
    container:
      image: golang:1.26-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the release step derives the version from the history
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v5
        with:
          node-version: 22
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: .ci/long ${{ matrix.steps }} clean

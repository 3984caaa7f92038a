name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      search_seconds:
        description: The time budget of each search, at most 18000 seconds
        default: "600"

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-latest
    timeout-minutes: 5
    outputs:
      steps: ${{ steps.list.outputs.steps }}
    steps:
      - uses: actions/checkout@v5
      - id: list
        shell: bash
        run: .ci/long --list | jq -Rnr '"steps=\([inputs] - ["clean"])"' >>"$GITHUB_OUTPUT"

  long:
    needs: list
    name: ${{ matrix.step }}
    # The cluster needs cgroups v1, so it fails unless this variable names a runner that has them.
    runs-on: ${{ matrix.step == 'cluster' && vars.CLUSTER_RUNNER || 'ubuntu-latest' }}
    timeout-minutes: ${{ inputs.search_seconds && 360 || 45 }} # 20 for the step, and the rest for cold caches
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.list.outputs.steps) }}
    env:
      SEARCH_SECONDS: ${{ inputs.search_seconds || 600 }}
    # The scripts install Debian packages and create network namespaces, which requires root.
    container:
      image: golang:1.27-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the release step derives the version from the history
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      # The build cache includes the fuzzer's corpus.
      - uses: actions/cache/restore@v4
        id: cache
        if: contains(fromJSON('["fuzz", "race", "stress"]'), matrix.step)
        with:
          path: ~/.cache/go-build
          key: ${{ matrix.step }}-${{ github.run_id }}
          restore-keys: ${{ matrix.step }}-
      - run: .ci/long ${{ matrix.step }} clean
      - uses: actions/cache/save@v4
        if: always() && steps.cache.outcome == 'success'
        with:
          path: ~/.cache/go-build
          key: ${{ steps.cache.outputs.cache-primary-key }}
      - uses: actions/upload-artifact@v4
        if: failure() && matrix.step == 'fuzz'
        with:
          name: fuzz-inputs
          path: "**/testdata/fuzz"

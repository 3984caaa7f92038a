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
  run:
    runs-on: ubuntu-latest
    timeout-minutes: 60 # 30 for the run, and the rest for cold caches
    # The scripts install Debian packages, which requires root.
    container:
      image: golang:1.27-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the compatibility checks build the released commits
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/cache@v4
        with:
          path: |
            /go/pkg/mod
            ~/.cache
          key: ci-${{ hashFiles('**/go.sum') }}-${{ github.sha }}
          restore-keys: ci-${{ hashFiles('**/go.sum') }}-
      - run: .ci/run

  macos:
    runs-on: macos-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
      - run: go build -o "$RUNNER_TEMP/tapestry" ./cmd/tapestry
      - run: .ci/checks/smoke "$RUNNER_TEMP/tapestry"
      - run: go test ./...

  windows:
    runs-on: windows-latest
    timeout-minutes: 60
    defaults:
      run:
        shell: bash
    env:
      MSYS2_ARG_CONV_EXCL: /ip4 # Git's shell would take multiaddrs for paths
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
      - run: go build -o tapestry.exe ./cmd/tapestry
      - run: .ci/checks/smoke ./tapestry.exe
      - run: go test -timeout 30m ./...

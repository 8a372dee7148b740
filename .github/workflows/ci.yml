name: ci

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  ci:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      # The tests install their databases from Debian 12. The version of Rust is fixed, because a new clippy has new warnings.
      image: rust:1.95.0-bookworm
      # The tests need a first process that reaps orphans, and keep their files, also programs, in memory.
      options: --init --tmpfs /dev/shm:exec,size=8g
    steps:
      - uses: actions/checkout@v5
        with:
          # The check of compatibility takes the last release from the history.
          fetch-depth: 0
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # The checkout belongs to the runner's user, and the container runs as root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs
          path: target/logs

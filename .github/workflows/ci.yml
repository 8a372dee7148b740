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
      - uses: ./.github/actions/setup
      # Keeps the compiled dependencies, and none of Tenure's own crates or test results.
      - uses: Swatinem/rust-cache@v2
        with:
          cache-on-failure: true
      - uses: actions/cache@v5
        with:
          # Maven ignores the variable HOME, which the runner changes in a container.
          path: |
            /root/.m2/repository
            ~/.cache/go-build
            ~/.cache/pip
            ~/.cache/tenure
            ~/.npm
            ~/go/pkg/mod
          key: packages-${{ hashFiles('clients/**/go.sum', 'clients/**/package-lock.json', 'clients/**/pom.xml', '.ci/constraints.txt') }}
          restore-keys: packages-
      # A push to main has no base, and runs everything.
      - run: .ci/run ${BASE:+--since "$BASE"}
        env:
          BASE: ${{ github.event.pull_request.base.sha }}
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: logs
          path: target/logs

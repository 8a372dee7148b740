name: scheduled

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # What is too slow for each change, in parts, because GitHub ends a job after six hours.
  long:
    runs-on: ubuntu-latest
    timeout-minutes: 350
    strategy:
      fail-fast: false
      matrix:
        command:
          - ci --all tenure seeds linearizability
          - ci --all conformance redis-port python
          - ci --all compatibility
          - ci --all database-faults
          - ci --all soak
          - ci --all openstack newest packages rustdoc small
          - torture --histories 100 --seed "${GITHUB_RUN_NUMBER}000"
          - deny
    container:
      image: rust:1.95.0-bookworm
      # As in ci.yml and release.yml. The faults need namespaces and loop devices.
      options: --init --privileged --tmpfs /dev/shm:exec,size=8g --volume /var/lib/containers --volume /tmp
    env:
      # New seeds also in a week without commits.
      TENURE_TURN: ${{ github.run_number }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: cargo xtask ${{ matrix.command }}
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: logs-${{ strategy.job-index }}
          path: |
            target/logs
            target/soak*
            target/torture

  # Shows what an update of the pinned versions would break.
  newest-tools:
    runs-on: ubuntu-latest
    timeout-minutes: 150
    container:
      image: rust:bookworm
      options: --init --tmpfs /dev/shm:exec,size=8g
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
        with:
          go-version: stable
          node-version: lts/*
      # Among others, it installs the module venv, which the next step needs.
      - run: cargo xtask tools
      - run: .ci/pin --upgrade && git diff
      - run: .ci/run
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: logs-newest-tools
          path: target/logs

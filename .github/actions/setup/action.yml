name: setup
description: Installs the tools that `cargo xtask` expects on PATH.

inputs:
  go-version:
    description: The version of Go.
    default: 1.26.8
  node-version:
    description: The version of Node.js.
    default: 20.20.2

runs:
  using: composite
  steps:
    - uses: actions/setup-go@v6
      with:
        go-version: ${{ inputs.go-version }}
        cache: false
    - uses: actions/setup-node@v5
      with:
        node-version: ${{ inputs.node-version }}
    - uses: mamba-org/setup-micromamba@v3
      with:
        micromamba-version: 2.9.0-0
        init-shell: none
    # The checkout belongs to the runner's user, and the container runs as root.
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash

name: setup
description: Installs the tools that `cargo xtask` expects on PATH.

runs:
  using: composite
  steps:
    - uses: actions/setup-go@v6
      with:
        go-version: "1.26"
        cache: false
    - uses: actions/setup-node@v5
      with:
        node-version: 20
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
    # The checkout belongs to the runner's user, and the container runs as root.
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash

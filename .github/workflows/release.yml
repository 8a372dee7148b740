name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  # It uses no cache, so that the files depend only on the tag.
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 150
    container:
      image: rust:1.95.0-bookworm
      # The packages are made and installed in namespaces of their own. buildah cannot store images on an overlay.
      options: --init --privileged --volume /var/lib/containers --volume /tmp
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - name: Check that the tag has the version of Cargo.toml
        run: grep --fixed-strings --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: cargo xtask release
        env:
          DEBFULLNAME: ${{ vars.DEBFULLNAME }}
          DEBEMAIL: ${{ vars.DEBEMAIL }}
      - run: mv "target/packaging/tenure-${GITHUB_REF_NAME#v}" target/files
      - uses: actions/upload-artifact@v6
        with:
          name: files
          path: target/files
          if-no-files-found: error

  # Only this job may write to the repository, and it runs no code of a dependency.
  draft:
    needs: build
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: files
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Tenure ${GITHUB_REF_NAME#v}" --notes "" ./*
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}

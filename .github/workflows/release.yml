name: release

on:
  push:
    tags: ["v*"]
  # Only builds.
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # It uses no cache, so that the files depend only on the tag.
  build:
    strategy:
      fail-fast: false
      matrix:
        include:
          - runner: ubuntu-latest
            files: "*"
          # The other files are the same for both processors.
          - runner: ubuntu-24.04-arm
            files: "*_arm64.deb *aarch64*"
    runs-on: ${{ matrix.runner }}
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
        if: github.event_name == 'push'
        run: grep --fixed-strings --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Check that the changelog has the notes
        if: github.event_name == 'push'
        run: packaging/notes.sh CHANGELOG.md "$GITHUB_REF_NAME" "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - run: cargo xtask release
        env:
          DEBFULLNAME: ${{ vars.DEBFULLNAME }}
          DEBEMAIL: ${{ vars.DEBEMAIL }}
      - run: mkdir target/files && cd target/packaging/tenure-*/ && mv ${{ matrix.files }} ../../files
      - uses: actions/upload-artifact@v6
        with:
          name: files-${{ runner.arch }}
          path: target/files
          if-no-files-found: error

  # Only this job may write to the repository, and it runs no code of a dependency.
  draft:
    if: github.event_name == 'push'
    needs: build
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: packaging/notes.sh CHANGELOG.md "$GITHUB_REF_NAME" "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" >notes.md
      - uses: actions/download-artifact@v7
        with:
          pattern: files-*
          merge-multiple: true
          path: files
      - name: List the checksums for both processors
        working-directory: files
        run: rm SHA256SUMS && sums=$(sha256sum -- *) && echo "$sums" >SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Tenure ${GITHUB_REF_NAME#v}" --notes-file notes.md files/*
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}

  # Only this job may write to the registry. It runs no code of a dependency, and starts no image.
  push:
    if: github.event_name == 'push'
    needs: build
    runs-on: ubuntu-latest
    permissions:
      packages: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          pattern: files-*
          merge-multiple: true
      - name: Push the image that the chart names, and the chart
        shell: bash
        env:
          TOKEN: ${{ github.token }}
        run: |
          version=${GITHUB_REF_NAME#v}
          image=$(helm show values "tenure-$version.tgz" | sed -n 's/^  repository: //p')
          registry=${image%%/*}
          if [[ $registry == registry.example.org ]]; then
            echo "::warning::Nothing is pushed, because the chart names no registry: see docs/design/releases.md"
            exit
          fi
          docker login "$registry" --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          helm registry login "$registry" --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          for arch in x86_64 aarch64; do
            docker load --input "tenure-$version-$arch-image.tar.gz"
            docker tag "tenure:$version" "$image:$version-$arch"
            docker push "$image:$version-$arch"
          done
          docker buildx imagetools create --tag "$image:$version" "$image:$version"-{x86_64,aarch64}
          helm push "tenure-$version.tgz" "oci://${image%/*}/charts"

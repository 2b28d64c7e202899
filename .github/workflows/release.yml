# Publishes a release when a tag like v0.2.0 is pushed. `scripts/release prepare` comes first.
# After a failure, choose "Re-run failed jobs": each job that publishes can be repeated with the same files.
name: release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

jobs:
  # The files that are the same for all platforms.
  common:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
      - run: scripts/release launcher dist
      - run: ABIDE_IMAGE_REPOSITORY="ghcr.io/${GITHUB_REPOSITORY,,}" scripts/release chart dist
      - name: The tag is the version of the programs
        run: test -f "dist/abide-server-${GITHUB_REF_NAME#v}.tgz"
      - uses: actions/upload-artifact@v6
        with:
          name: dist-common
          path: dist
          overwrite: true

  # Elsewhere the gate uses the published library of RocksDB. Releases compile their own, with options for each platform.
  gate:
    needs: common
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15-intel, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/languages
      - run: scripts/test
        env:
          ROCKSDB_COMPILE: 1

  linux:
    needs: common
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: ubuntu-24.04, architecture: amd64 }
          - { runner: ubuntu-24.04-arm, architecture: arm64 }
    runs-on: ${{ matrix.runner }}
    # It has the oldest glibc that we support, `glibc_min` of scripts/release.
    container: ubuntu:22.04
    timeout-minutes: 240
    steps:
      # Without git, the checkout would lack the commit that `--version` prints.
      - name: Install git and rustup
        shell: bash
        run: |
          apt-get update
          DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends ca-certificates curl git
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          curl --proto '=https' --silent --show-error --fail https://sh.rustup.rs | sh -s -- -y --default-toolchain none
          echo "$HOME/.cargo/bin" >>"$GITHUB_PATH"
      - uses: actions/checkout@v6
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
        env:
          # The builds in the runner's own folder need a newer glibc than the container has.
          AGENT_TOOLSDIRECTORY: /opt/tools
      - run: rustup toolchain install
      - run: scripts/bootstrap
        env:
          ROCKSDB_COMPILE: 1
      - run: scripts/release build dist
      - uses: actions/upload-artifact@v6
        with:
          name: dist-linux-${{ matrix.architecture }}
          path: dist
          if-no-files-found: error
          overwrite: true

  macos:
    needs: common
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15-intel, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/languages
      - run: brew install openssl@3 pkgconf
      - run: scripts/bootstrap
        env:
          ROCKSDB_COMPILE: 1
      - run: scripts/release build dist
      - uses: actions/upload-artifact@v6
        with:
          name: dist-${{ matrix.runner }}
          path: dist
          if-no-files-found: error
          overwrite: true

  image:
    # Nothing is published before all platforms are tested and built.
    needs: [gate, linux, macos]
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, architecture: amd64 }
          - { runner: ubuntu-24.04-arm, architecture: arm64 }
    runs-on: ${{ matrix.runner }}
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v6
      - uses: actions/download-artifact@v7
        with:
          name: dist-linux-${{ matrix.architecture }}
          path: dist
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}-${{ matrix.architecture }}
          scripts/release image "$image" dist
          docker run --rm "$image" --version
          docker push "$image"

  github:
    needs: image
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v6
      - uses: actions/download-artifact@v7
        with:
          pattern: dist-*
          path: dist
          merge-multiple: true
      - run: cd dist && sha256sum --check ./*.sha256
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - name: One image for both architectures
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}
          version=${GITHUB_REF_NAME#v}
          docker buildx imagetools create --tag "$image:$version" --tag "$image:latest" \
            "$image:$version-amd64" "$image:$version-arm64"
      - name: Helm chart
        run: |
          echo "$GH_TOKEN" | helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          helm push dist/abide-chart-*.tgz "oci://ghcr.io/${GITHUB_REPOSITORY,,}/charts"
      - name: GitHub release
        run: |
          scripts/release notes "${GITHUB_REF_NAME#v}" >notes.md
          gh release view "$GITHUB_REF_NAME" >/dev/null ||
            gh release create "$GITHUB_REF_NAME" --draft --title "$GITHUB_REF_NAME" --notes-file notes.md
          gh release upload "$GITHUB_REF_NAME" --clobber dist/*
          gh release edit "$GITHUB_REF_NAME" --draft=false

  # Fails in the first release, because npm trusts a workflow only for packages that exist. See docs/internals/releasing.md.
  npm:
    needs: github
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      # npm trusts this workflow by its identity, so that no token is stored.
      id-token: write
    steps:
      - uses: actions/checkout@v6
      - uses: actions/download-artifact@v7
        with:
          pattern: dist-*
          path: dist
          merge-multiple: true
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: scripts/release npm dist

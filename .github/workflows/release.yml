# Publishes a release when a tag like v0.2.0 is pushed. `scripts/release prepare` comes first.
name: release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        # The programs run on this Linux release or a later one.
        runner: [ubuntu-22.04, ubuntu-22.04-arm, macos-15-intel, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
      - if: runner.os == 'macOS'
        run: brew install openssl@3 pkgconf
      - run: scripts/bootstrap
        env:
          ROCKSDB_COMPILE: 1
      - run: scripts/release build dist
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.runner }}
          path: dist
          if-no-files-found: error

  publish:
    # The chart refers to the image.
    needs: [build, image-index]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
      # npm trusts this workflow by its identity, so that no token is stored.
      id-token: write
    steps:
      - uses: actions/checkout@v6
      - uses: actions/download-artifact@v7
        with:
          path: dist
          merge-multiple: true
      - name: The tag is the version of the programs
        run: test -f "dist/abide-${GITHUB_REF_NAME#v}-linux-x64.tar.gz"
      - run: ABIDE_IMAGE_REPOSITORY="ghcr.io/${GITHUB_REPOSITORY,,}" scripts/release chart dist
      - run: cd dist && sha256sum --check ./*.sha256
      - name: GitHub release
        run: |
          scripts/release notes "${GITHUB_REF_NAME#v}" >notes.md
          gh release create "$GITHUB_REF_NAME" --title "$GITHUB_REF_NAME" --notes-file notes.md dist/*
        env:
          GH_TOKEN: ${{ github.token }}
      - uses: actions/setup-node@v6
        with:
          node-version: 24
      - name: npm packages, those of the platforms first
        run: |
          # Without `./`, npm takes the path for a repository.
          for package in ./dist/abide-server-{linux,darwin}-*.tgz ./dist/abide-server-[0-9]*.tgz; do
            npm publish --access public "$package"
          done
      - name: Helm chart
        run: |
          echo "$GH_TOKEN" | helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          helm push dist/abide-chart-*.tgz "oci://ghcr.io/${GITHUB_REPOSITORY,,}/charts"
        env:
          GH_TOKEN: ${{ github.token }}

  image:
    # One architecture per machine: emulation would take hours.
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, architecture: amd64 }
          - { runner: ubuntu-24.04-arm, architecture: arm64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v6
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}-${{ matrix.architecture }}
          scripts/release image "$image"
          docker push "$image"

  image-index:
    needs: image
    runs-on: ubuntu-24.04
    permissions:
      packages: write
    steps:
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}
          version=${GITHUB_REF_NAME#v}
          docker buildx imagetools create --tag "$image:$version" --tag "$image:latest" \
            "$image:$version-amd64" "$image:$version-arm64"

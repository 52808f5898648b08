# A tag such as v0.17.0 makes a release. See "A new version" in src/CONTRIBUTING.md.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    # The binaries link Debian's C library, and the guests boot its kernel. This image has Git, which gives a binary its commit.
    container:
      image: buildpack-deps:bookworm
      # scripts/test-arm64 makes namespaces, and a network interface for its guest.
      options: --cap-add SYS_ADMIN --cap-add NET_ADMIN --device /dev/net/tun --security-opt apparmor=unconfined
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: scripts/publish --check "$GITHUB_REF_NAME"
      - run: scripts/internal/setup-release
      - run: scripts/release --quick
      - uses: actions/upload-artifact@v6
        with:
          name: dist
          path: dist
          if-no-files-found: error

  # A separate job keeps the permission to write away from the build scripts of dependencies.
  publish:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          name: dist
          path: dist
      - run: scripts/publish "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}

# Publishes a release when a tag such as v0.1.0 is pushed: images on ghcr.io, files on the release page.
# A fork publishes to ghcr.io/OWNER, and its binaries, manifests and chart name those images.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
env:
  REGISTRY: ghcr.io/${{ github.repository_owner }}

jobs:
  check:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - name: the tag is the version in Cargo.toml
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml

  test:
    uses: ./.github/workflows/test.yml
    with:
      commands: '[".ci/run", "tests/run release", "tests/run cluster", "tests/run stacks ipvs"]'

  binary:
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, build: binary }
          - { runner: ubuntu-24.04-arm, build: binary }
          - { runner: macos-15, build: macos }
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - if: runner.os == 'Linux'
        run: sudo apt-get update && sudo apt-get install -y busybox-static
      - run: rustup toolchain install 1.95.0 --profile minimal && rustup default 1.95.0
      - run: release/build ${{ matrix.build }}
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: binary-${{ matrix.runner }}
          path: dist

  # GitHub has no runner for 32-bit ARM, and the cross compiler comes from Debian.
  arm:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95.0-bookworm@sha256:6258907abe69656e41cd992e0b705cdcfabcbbe3db374f92ed2d47121282d4a1
      options: --privileged # for the mounts of release/debian-testing
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD"
      - run: apt-get update && apt-get install -y mmdebstrap
      - run: release/build arm
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: binary-arm
          path: dist

  publish:
    needs: [check, test, binary, arm]
    runs-on: ubuntu-24.04
    permissions:
      contents: write # the release page
      packages: write # the images
      id-token: write # signs the images and the provenance
      attestations: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - uses: actions/download-artifact@37930b1c2abaa49bbe596cd826c3c89aef350131 # v7.0.0
        with:
          pattern: binary-*
          path: dist
          merge-multiple: true
      - run: rustup toolchain install 1.95.0 --profile minimal && rustup default 1.95.0 # for the SBOM
      - run: release/build images files
      # Without Helm on the runner, there would be no chart.
      - run: tests/release/fork dist "${REGISTRY,,}" "$GITHUB_REPOSITORY"
      - run: tests/release/notices dist
      # buildah and cosign both read the file that docker writes.
      - run: docker login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
      - run: release/build push
      - uses: sigstore/cosign-installer@6f9f17788090df1f26f669e9d70d6ae9567deba6 # v4.1.2
      - run: release/build sign
      - uses: actions/attest-build-provenance@a2bbfa25375fe432b6a289bc6b6cd05ecd0c4c32 # v4.1.0
        if: ${{ !github.event.repository.private }} # private repositories need GitHub Enterprise for attestations
        with:
          subject-checksums: dist/subjects
      - run: gh release create "$GITHUB_REF_NAME" dist/ferrolb-* dist/metallb-*.tgz dist/SHA256SUMS --verify-tag --notes "See CHANGELOG.md."

# Tests, builds, signs and publishes a release when a tag such as v0.2.0 is pushed. See docs/development/releasing.md.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: cargo xtask release check "$GITHUB_REF_NAME"
      - run: cargo xtask release audit

  test:
    needs: check
    uses: ./.github/workflows/test.yml
    with:
      all: true

  build:
    needs: check
    strategy:
      matrix:
        arch: [amd64, arm64]
    runs-on: ${{ vars.MINIPOD_RUNNER || 'ubuntu-24.04' }}
    # A release contains Debian 12's glibc and busybox.
    container: rust:1.100-bookworm
    env:
      # The checkout belongs to the runner's user, and the binaries get their commit from git.
      GIT_CONFIG_COUNT: "1"
      GIT_CONFIG_KEY_0: safe.directory
      GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: cargo xtask release tools
      - run: cargo xtask release build ${{ matrix.arch }}
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.arch }}
          path: target/dist/minipod_*
          if-no-files-found: error

  # Only this job gets the key and may write. It compiles nothing but xtask, which has no dependencies.
  publish:
    needs: [test, build]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          path: target/dist
          merge-multiple: true
      - run: cargo xtask release sign
        env:
          MINIPOD_SIGNING_KEY: ${{ secrets.MINIPOD_SIGNING_KEY }}
      - run: cargo xtask release publish
        env:
          GH_TOKEN: ${{ github.token }}

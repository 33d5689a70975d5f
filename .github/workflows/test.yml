# Tests every push and pull request. All logic is in xtask, so the same commands work on a developer's machine.
# The release workflow calls this one with `--all`.
name: test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      all:
        description: Also run the long tests and all shards
        type: boolean
        default: false

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: "0"

jobs:
  test:
    runs-on: ${{ vars.MINIPOD_RUNNER || 'ubuntu-24.04' }}
    # The tests need root on Debian 12, with namespaces and cgroups.
    container:
      image: rust:1.95-bookworm
      options: --privileged --cgroupns=host
      # Pods mount overlays there, which the container's own overlay cannot hold.
      volumes: [/tmp, /var/tmp, /var/lib/docker]
    env:
      # The checkout belongs to the runner's user, not to root.
      GIT_CONFIG_COUNT: "1"
      GIT_CONFIG_KEY_0: safe.directory
      GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade tests build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - run: cargo xtask release tools
      - run: cargo xtask test ${{ inputs.all && '--all' || '' }}

  macos-client:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: cargo xtask release tools
      - run: cargo xtask release macos

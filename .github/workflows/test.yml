# Tests every push and pull request. All logic is in xtask, so the same commands work on a developer's machine.
# It runs with `--all` each night, and when the release workflow calls it.
name: test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 1 * * *"
  workflow_call:
    inputs:
      all:
        description: Also run the long tests
        type: boolean
        default: false

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: "0"

jobs:
  test:
    runs-on: ${{ vars.MINIPOD_RUNNER || 'ubuntu-24.04' }}
    # The tests need root on Debian 12, with namespaces, cgroups and an IPv6 loopback address.
    container:
      image: rust:1.100-bookworm
      options: --privileged --cgroupns=host --init --sysctl net.ipv6.conf.all.disable_ipv6=0
      volumes:
        # Pods mount overlays there, which the container's own overlay cannot hold.
        - /tmp
        - /var/tmp
        - /var/lib/docker
        - /var/lib/minipod
        - /var/lib/minipod-local
        # The container's own /dev does not show the loop devices that tests create.
        - /dev:/dev
    env:
      # The runner mounts its host's socket at the default path, but the tests cannot reach that daemon's containers.
      # xtask starts a daemon on this socket.
      DOCKER_HOST: unix:///run/minipod-docker.sock
      # The checkout belongs to the runner's user, not to root.
      GIT_CONFIG_COUNT: "1"
      GIT_CONFIG_KEY_0: safe.directory
      GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@v6
        with:
          # The upgrade tests build the previous release from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: cargo xtask release tools
      - run: cargo xtask test ${{ (inputs.all || github.event_name == 'schedule') && '--all' || '' }}

  macos-client:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: cargo xtask release tools
      - run: cargo xtask release macos

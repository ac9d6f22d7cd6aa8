name: Gate

on:
  pull_request:
  push:
    branches: [main]
  workflow_call:

permissions:
  contents: read

concurrency:
  group: gate-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The tests create network namespaces, mounts and cgroups, and they install Debian packages.
    container:
      image: rust:1.95-bookworm
      options: --privileged --cgroupns=host --init --volume /var/tmp --volume /var/lib/containers
    steps:
      # The compatibility checks read the last release from the history.
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@d35c59abb061a4a6fb18e82ac0862c26744d6ab5 # v5.5.0
        with:
          go-version: stable
          cache: false
      - name: Install the toolchains
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends default-jdk-headless maven nodejs npm python3-venv python3-dev
          rustup component add clippy rustfmt
      # The oldest supported Python clients need Python 3.6.
      - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          environment-name: old-python
          create-args: python=3.6
          init-shell: none
      - run: ln -s "$MAMBA_ROOT_PREFIX/envs/old-python/bin/python3.6" /usr/local/bin/python3.6
      - run: .ci/run
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        if: failure()
        with:
          name: logs
          path: target/ci/*.log

  dependencies:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
      - uses: EmbarkStudios/cargo-deny-action@34899fc7ba81ca6268d5947a7a16b4649013fea1 # v2.0.11

  macos:
    runs-on: macos-15
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
      - run: cargo check --locked --workspace --all-targets

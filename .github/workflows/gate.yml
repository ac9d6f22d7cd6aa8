name: Gate

on:
  pull_request:
  push:
    branches: [main]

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
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v5
        with:
          go-version: stable
          cache: false
      - name: Install the toolchains
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends default-jdk-headless maven nodejs npm python3-venv python3-dev
          rustup component add clippy rustfmt
      # The oldest supported Python clients need Python 3.6.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          environment-name: old-python
          create-args: python=3.6
          init-shell: none
      - run: ln -s "$MAMBA_ROOT_PREFIX/envs/old-python/bin/python3.6" /usr/local/bin/python3.6
      - run: .ci/run
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs
          path: target/ci/*.log

  dependencies:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: EmbarkStudios/cargo-deny-action@v2

  macos:
    runs-on: macos-15
    steps:
      - uses: actions/checkout@v4
      - run: cargo check --locked --workspace --all-targets

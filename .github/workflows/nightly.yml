name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  new-seeds:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container: rust:1.95-bookworm
    env:
      PROPTEST_RNG_SEED: ${{ github.run_id }}
      MILENA_FAULT_CASES: "2000"
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
      - run: cargo test --workspace --locked --no-fail-fast
      - run: cargo test --workspace --locked --lib fresh_runs -- --ignored

  differential:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
      - run: apt-get update && apt-get install --yes --no-install-recommends default-jdk-headless maven python3-venv
      - run: cargo build --locked --release
      - run: tests/differential/run --minutes 60
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        if: always()
        with:
          name: differences
          path: target/differential

  chaos:
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    # The campaign creates network namespaces, loop devices and cgroups.
    container:
      image: rust:1.95-bookworm
      options: --privileged --cgroupns=host --init --volume /dev:/dev --volume /var/tmp --volume /var/lib/containers
    steps:
      # The release to upgrade from is built from the history.
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@d35c59abb061a4a6fb18e82ac0862c26744d6ab5 # v5.5.0
        with:
          go-version: stable
          cache: false
      - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: apt-get update && apt-get install --yes --no-install-recommends python3-venv
      - run: tests/tools/cluster/cluster build
      - run: .ci/images target/images
      - run: tests/cluster/released target/released b974200c
      - run: tests/chaos/run --hours 3 --released target/released
      # The disk images are sparse.
      - run: tar --create --sparse --gzip --file chaos.tar.gz target/chaos
        if: failure()
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        if: failure()
        with:
          name: chaos
          path: chaos.tar.gz

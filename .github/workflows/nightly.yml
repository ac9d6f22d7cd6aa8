# Everything that is too slow for the gate. A release runs it too.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  tests:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { name: clients, command: .ci/run all build images clients }
          - { name: cluster, command: .ci/run all build images cluster }
          - { name: images, command: .ci/run all build images page readme differential containers chaos }
          - { name: dual-stack, command: .ci/run build images && FAMILY=dual .ci/run cluster -- test_dual_stack.py }
          - { name: upgrades, command: .ci/run all build images upgrades }
          - { name: arm64, command: .ci/run all arm64 }
          - { name: fuzz, command: .ci/run all fuzz }
          - { name: new-seeds, command: PROPTEST_RNG_SEED=$GITHUB_RUN_ID MILENA_FAULT_CASES=2000 .ci/run all unit ignored }
          - { name: differential, command: cargo build --locked --release -p milena-broker && tests/differential/run --minutes 60 }
          - name: power-cuts
            command: >
              MILENA_TEST_SEED=$GITHUB_RUN_ID MILENA_TEST_SEED_COUNT=15
              .ci/run all build clients -- test_power_cuts.py
          - name: campaign
            command: >
              .ci/run all build images && tests/cluster/released target/released &&
              tests/chaos/run --hours 3 --released target/released
    uses: ./.github/workflows/container.yml
    with:
      name: ${{ matrix.name }}
      command: ${{ matrix.command }}

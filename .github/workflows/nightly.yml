name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  differential:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
      - run: apt-get update && apt-get install --yes --no-install-recommends default-jdk-headless maven python3-venv
      - run: cargo build --locked --release
      - run: tests/differential/run --minutes 60
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: differences
          path: target/differential

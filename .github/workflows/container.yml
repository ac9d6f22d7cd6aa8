name: Run in the dev container

on:
  workflow_call:
    inputs:
      name: { type: string, required: true }
      command: { type: string, required: true }

permissions:
  contents: read

jobs:
  run:
    name: ${{ inputs.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    steps:
      # The compatibility and upgrade tests read earlier releases from the history.
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0
      - name: Free disk space
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup
      # The container has no kernel modules of its own.
      - run: sudo modprobe br_netfilter
      - run: docker build --file .devcontainer/Dockerfile --tag dev .ci
      - name: ${{ inputs.command }}
        env:
          COMMAND: ${{ inputs.command }}
        run: >
          docker run --privileged --init --cgroupns=host --volume /dev:/dev --volume "$PWD:/milena" --workdir /milena
          --env CI --env GITHUB_RUN_ID dev bash -c "$COMMAND"
      # The fault campaign's disk images are sparse.
      - if: failure()
        run: sudo tar --create --sparse --gzip --ignore-failed-read --file logs.tar.gz target/{ci,chaos,differential,fuzz/found}
      - if: failure()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: logs-${{ inputs.name }}
          path: logs.tar.gz

# Runs .ci/run for the other workflows.
name: Linux

on:
  workflow_call:
    inputs:
      part:
        description: The parts of .ci/run --full, with spaces between them
        type: string
        default: usual

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # .ci/run installs Debian 12's packages as root. Tests mount small disks and create network namespaces,
    # and wait for killed processes to be reaped.
    container:
      image: node:26-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          # The gate on speed needs an earlier commit.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: xargs .ci/run --full <<<"$PART"
        shell: bash
        env:
          PART: ${{ inputs.part }}

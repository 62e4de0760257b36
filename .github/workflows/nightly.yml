name: Nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  full:
    strategy:
      fail-fast: false
      matrix:
        part: [usual, long, coverage, bugs, node26, platforms]
    uses: ./.github/workflows/linux.yml
    with:
      part: ${{ matrix.part }}

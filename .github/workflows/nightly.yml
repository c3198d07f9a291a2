name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    strategy:
      fail-fast: false
      matrix:
        arguments: [torture MINUTES=60, sim SEEDS=600, interop]
    uses: ./.github/workflows/make.yml
    with:
      arguments: ${{ matrix.arguments }}

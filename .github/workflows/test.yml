name: Test

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        arguments: [test WERROR=1, tidy, sanitize, test-deploy]
    uses: ./.github/workflows/make.yml
    with:
      arguments: ${{ matrix.arguments }}

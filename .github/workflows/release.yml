# Publishes the packages and the image of a tag vVERSION, after the tests have passed on it.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    strategy:
      matrix:
        arguments: [test WERROR=1, test-deploy]
    uses: ./.github/workflows/make.yml
    with:
      arguments: ${{ matrix.arguments }}

  publish:
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write
      packages: write
    container:
      image: buildpack-deps:bookworm
      options: --privileged
      volumes:
        - /var/lib/containers
      env:
        GIT_CONFIG_COUNT: 1
        GIT_CONFIG_KEY_0: safe.directory
        GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - run: make toolchain DIR=/usr/local
      # The build runs third-party code, so only the next step gets the token.
      - run: make image BASE=docker.io/library/debian:12-slim
      - run: make publish
        env:
          TAG: ${{ github.ref_name }}
          REPOSITORY: ghcr.io/${{ github.repository }}
          GH_TOKEN: ${{ github.token }}

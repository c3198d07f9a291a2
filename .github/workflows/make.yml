# Runs make on Debian 12 for the other workflows. The targets install what they need.
name: make

on:
  workflow_call:
    inputs:
      arguments:
        type: string
        required: true

permissions:
  contents: read

jobs:
  make:
    name: make ${{ inputs.arguments }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      image: buildpack-deps:bookworm
      # The tests create namespaces, loop devices and containers.
      options: --privileged --init --shm-size 2g
      volumes:
        - /var/lib/containers
      env:
        # The workspace belongs to the runner's user.
        GIT_CONFIG_COUNT: 1
        GIT_CONFIG_KEY_0: safe.directory
        GIT_CONFIG_VALUE_0: "*"
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - run: make toolchain DIR=/usr/local
      - run: make $ARGUMENTS
        env:
          ARGUMENTS: ${{ inputs.arguments }}
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: results of ${{ inputs.arguments }}
          path: |
            build/*/results/
            build/*/torture/
            !build/*/torture/*/work
            build/web-tests/
          retention-days: 14

# Upgrades a Helm release to the tag on which this workflow is started, and rolls back on failure.
# tools/deploy/README.md lists the variables, the secret and the protection of an environment.
name: Rollout

on:
  workflow_dispatch:
    inputs:
      environment:
        description: The environment to upgrade
        type: environment
        required: true

permissions:
  contents: read

# A rollout must never be cancelled halfway.
concurrency:
  group: rollout-${{ inputs.environment }}
  cancel-in-progress: false

jobs:
  rollout:
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    # This leaves time for both the upgrade and the rollback to reach their timeouts.
    timeout-minutes: 60
    environment: ${{ inputs.environment }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: make rollout
        env:
          RELEASE: ${{ vars.RELEASE }}
          NAMESPACE: ${{ vars.NAMESPACE }}
          GATEWAY: ${{ vars.GATEWAY }}
          KUBECONFIG_DATA: ${{ secrets.KUBECONFIG_DATA }}

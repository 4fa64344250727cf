# Runs the long simulation with new seeds each day. A failure here is a finding, not a regression, so it stays out of the nightly run.
# tests/README.md says how to examine one. Each history takes the next seed, so the ranges of two days do not overlap.
name: seeds
on:
  schedule:
    - cron: "47 3 * * *"
  workflow_dispatch:
permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml
    with:
      commands: '["SEED=$(($(date +%s) / 86400 * 10000)) tests/run simulation"]'

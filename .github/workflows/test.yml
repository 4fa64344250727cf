# Tests each pull request, and each push to main. Other workflows call it with other commands.
name: test
on:
  pull_request:
  push:
    branches: [main]
  workflow_call:
    inputs:
      commands:
        description: a JSON list; each runs on a machine of its own
        type: string
        required: true
permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        command: ${{ fromJSON(inputs.commands || '["tests/run", "tests/run lint scenarios"]') }}
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95.0-bookworm@sha256:6258907abe69656e41cd992e0b705cdcfabcbbe3db374f92ed2d47121282d4a1
      options: --privileged --init # for namespaces and cgroups; and the lab leaves orphans to reap
      volumes:
        - /lib/modules:/lib/modules:ro # tests/run loads br_netfilter, which the runner has not loaded
        - /var/tmp # not on overlayfs, where the lab would keep the disks of its nodes in memory
        - /usr/local/lib/android:/unused/android
        - /usr/share/dotnet:/unused/dotnet
    env: # smaller target folders
      CARGO_INCREMENTAL: 0
      CARGO_PROFILE_DEV_DEBUG: 0
      CARGO_PROFILE_TEST_DEBUG: 0
    steps:
      - name: free disk space, of which GitHub guarantees only 14 GB
        run: rm -rf /unused/*/* && df -h .
      # Ubuntu's restriction also applies inside a privileged container, and tests/run fails if it has to skip the demo without root.
      - name: let users create namespaces
        run: |
          restriction=/proc/sys/kernel/apparmor_restrict_unprivileged_userns
          if [ -e "$restriction" ]; then echo 0 >"$restriction"; fi
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
          fetch-depth: 0 # an earlier state is built, too
      - uses: actions/setup-go@4dc6199c7b1a012772edbd06daecab0f50c9053c # v6.1.0
        with:
          go-version: "1.26"
          cache: false
      # For prebuilt Kubernetes.
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          init-shell: none
      - run: rustup component add rustfmt clippy
      - run: git config --global --add safe.directory "$PWD"
      - run: ${{ matrix.command }}
        timeout-minutes: 330 # GitHub cancels the job after 360, and would not upload the results then
        env:
          RESULTS: results-${{ strategy.job-index }}.txt
      - if: ${{ !cancelled() }}
        uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: results-${{ strategy.job-index }}
          path: results-*.txt

  dependencies:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - uses: EmbarkStudios/cargo-deny-action@91bf2b620e09e18d6eb78b92e7861937469acedb # v2.0.17
        with:
          # A new advisory does not stop changes that have nothing to do with it. The nightly and release workflows, which pass commands, check those too.
          command-arguments: ${{ inputs.commands && 'all' || 'bans licenses sources' }}

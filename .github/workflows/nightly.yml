# What takes too long for each pull request, and new advisories about dependencies.
# docs/evidence.md has the commands of the job `test`.
name: nightly
on:
  schedule:
    - cron: "23 1 * * *"
  workflow_dispatch:
permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml
    with:
      commands: >-
        [
          "tests/run",
          "tests/run scenarios",
          "tests/run release",
          "tests/run simulation",
          "tests/run memory",
          "tests/run slow",
          "tests/run bench",
          "tests/run cluster failover",
          "tests/run routers debian13",
          "tests/run fuzz 600",
          "tests/run cluster chaos",
          "tests/run guest stacks kubeadm ipvs",
          "tests/run stacks flannel",
          "tests/run stacks systemd",
          "tests/run guide",
          "tests/run recipes",
          "tests/run compare",
          "tests/run stacks basic",
          "tests/run stacks cilium",
          "tests/run kubernetes",
          "tests/run --kubernetes 1.37.2 cluster stacks kubeadm",
          "tests/run --kubernetes 1.37.2 kubernetes",
          "tests/run --kubernetes 1.24.3 stacks kubeadm",
          "tests/run --kubernetes 1.22.4 stacks flannel"
        ]

  dockerfile: # with the oldest Rust that Cargo.toml promises
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - run: |
          rust=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          for program in controller speaker; do
            docker build --build-arg "RUST_IMAGE=rust:$rust-bookworm" --target "$program" --tag "$program" .
            docker run --rm "$program" --help
          done

  results: # of all machines in one file
    needs: test
    if: ${{ !cancelled() }}
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/upload-artifact/merge@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: results
          pattern: results-*
          delete-merged: true

# Runs every test with new seeds and with TiDB: each night, and for each version tag. See docs/development/proofs.md.
name: Nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  # Tests start, kill and configure their own TiDB, so they need the program instead of a service container.
  tidb:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - run: docker cp "$(docker create pingcap/tidb:v8.5.8):/tidb-server" tidb-server
      - uses: actions/upload-artifact@v4
        with:
          name: tidb-server
          path: tidb-server
          if-no-files-found: error
          overwrite: true
          retention-days: 3

  test-all:
    needs: tidb
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      # As in ci.yml, but with the latest Rust.
      image: rust:1-bookworm
      options: --init --privileged --shm-size 4g
    env:
      TIDB_SERVER: /opt/tidb/tidb-server
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD"
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: actions/download-artifact@v4
        with:
          name: tidb-server
          path: /opt/tidb
      - run: chmod +x "$TIDB_SERVER"
      # A re-run keeps its ID, so it cannot pass by drawing another seed.
      - run: .ci/nightly "$((GITHUB_RUN_ID % 1000000000))"
      - uses: actions/upload-artifact@v4
        if: ${{ !cancelled() }}
        with:
          name: nightly-test-results
          path: target/test-results
          overwrite: true
      - run: make jepsen PROFILE=proxies SEED="$((GITHUB_RUN_ID % 1000000000))"
        if: ${{ !cancelled() }}
      - run: make applications
        if: ${{ !cancelled() }}

# Runs every suite, including those of ci.yml, each on its own machine. A release runs this workflow first.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:
permissions:
  contents: read
jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      suites: ${{ steps.list.outputs.suites }}
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - id: list
        run: echo "suites=$(.ci/run --list | grep -vx test-kubernetes | jq -cnR '[inputs]')" >>"$GITHUB_OUTPUT"
  suite:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(needs.list.outputs.suites) }}
    uses: ./.github/workflows/suites.yml
    with:
      suites: ${{ matrix.suite }}
  # This suite runs outside a container, with the runner's own Docker, kind and kubectl.
  kubernetes:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          fetch-depth: 0 # The upgrade test builds the previous release.
          persist-credentials: false
      - uses: actions/setup-go@44694675825211faa026b3c33043df3e48a5fa00 # v6.0.0
        with:
          go-version-file: go.mod
      - run: .ci/kind

# Checks each change, with each suite on its own machine.
name: ci
on:
  pull_request:
  push:
    branches: [main]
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
          fetch-depth: 0 # The changed paths select some of the suites.
          persist-credentials: false
      - id: list
        run: echo "suites=$(.ci/run --list-selected | jq -cnR '[inputs]')" >>"$GITHUB_OUTPUT"
        env:
          CI_BASE: ${{ github.event.pull_request.base.sha || github.event.before }}
  suite:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(needs.list.outputs.suites) }}
    uses: ./.github/workflows/suites.yml
    with:
      suites: ${{ matrix.suite }}

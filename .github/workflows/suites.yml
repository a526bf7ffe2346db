# Runs .ci/run for the other workflows. The project has no public home yet, so no workflow has ever run.
name: suites
on:
  workflow_call:
    inputs:
      suites:
        description: The names of the suites to run.
        type: string
        required: true
permissions:
  contents: read
jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    # The suites install Debian's packages, mount file systems, and start their own Docker engine.
    container:
      image: golang:1.27-bookworm
      options: --privileged --init --shm-size 4g
      volumes: [/var/lib/docker]
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          fetch-depth: 0 # The upgrade tests build earlier releases.
          persist-credentials: false
      - uses: actions/setup-go@44694675825211faa026b3c33043df3e48a5fa00 # v6.0.0
        with:
          go-version-file: go.mod
          cache-dependency-path: |
            **/go.sum
            Makefile
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: echo "$SUITES" | xargs .ci/run
        env:
          SUITES: ${{ inputs.suites }}

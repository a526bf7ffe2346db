# Checks each change.
name: ci
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
jobs:
  change:
    uses: ./.github/workflows/suites.yml

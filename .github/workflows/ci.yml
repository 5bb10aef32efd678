name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # apidiff needs the latest release
      - uses: ./.github/actions/tools
      - run: bash .ci/run
        env:
          CI_BASE: ${{ github.event.pull_request.base.sha || github.event.before }}

name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
      - id: list
        run: |
          parts=$(bash scripts/parts.sh test list | cut -d' ' -f1 | jq -Rcn '[inputs]')
          echo "parts=$parts" >>"$GITHUB_OUTPUT"

  test-all:
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the upgrade tests build the releases
      - uses: ./.github/actions/tools
      # Some tests mount file systems and create users.
      - run: sudo --preserve-env env "PATH=$PATH" make test-all PARTS="$PART"
        env:
          PART: ${{ matrix.part }}
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: ${{ matrix.part }}
          path: |
            bin/parts
            /tmp/idb-sim

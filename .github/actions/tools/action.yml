name: Tools
description: Installs what .ci/run and make test-all need beyond the runner's Python, Rust and Maven.
runs:
  using: composite
  steps:
    - uses: actions/setup-go@v6
      with:
        go-version-file: go.mod
    - uses: actions/setup-node@v5
      with:
        node-version: 22
    - uses: mamba-org/setup-micromamba@v2
    # The manual's samples run in network namespaces, and the dashboard's tests in the runner's Chrome.
    - shell: bash
      run: |
        sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
        echo "CHROMIUM=$(command -v google-chrome)" >>"$GITHUB_ENV"
        echo "$(dirname "$MAMBA_EXE")" >>"$GITHUB_PATH"

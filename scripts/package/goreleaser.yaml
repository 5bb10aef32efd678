# The binaries, their archives, and the packages for Debian and Red Hat. package.sh runs GoReleaser in the
# repository's root, after it has set the variables and filled bin/package.
version: 2
project_name: idb
dist: bin/package/goreleaser

snapshot:
  version_template: "{{ .Env.PACKAGE_VERSION }}"

builds:
  # With cgo, Pebble keeps its cache outside Go's heap, as the node's memory limit assumes. Go resolves the names of
  # hosts and users itself, because glibc needs shared libraries for that.
  - &build
    id: linux
    main: ./cmd/idb
    tool: "{{ .Env.GO }}"
    goos: [linux]
    goarch: [amd64, arm64]
    flags: [-trimpath, -buildvcs=false]
    tags: [netgo, osusergo]
    mod_timestamp: "{{ .Env.SOURCE_DATE_EPOCH }}"
    env:
      - CGO_ENABLED=1
      - CC={{ if eq .Arch "arm64" }}aarch64{{ else }}x86_64{{ end }}-linux-gnu-gcc
    ldflags:
      - -s -w -linkmode external -extldflags -static
      - &version -X github.com/impossibledb/idb/cmd/internal/node.Version={{ .Env.DESCRIBED }}
    hooks:
      post:
        - >-
          sh -c 'bin/package/sbom "{{ .Path }}" {{ .Version }} cmd/internal/dashboard
          >dist/idb_{{ .Version }}_{{ .Os }}_{{ .Arch }}.cdx.json'
        - >-
          sh -c '[ {{ .Os }}/{{ .Arch }} != linux/{{ .Runtime.Goarch }} ] ||
          "{{ .Path }}" completion bash >bin/package/completion.bash'

  # cgo would need Apple's SDK. macOS has no cgroups, so the node sets no memory limit there.
  - <<: *build
    id: macos
    skip: '{{ eq .Env.MACOS "0" }}'
    goos: [darwin]
    env: [CGO_ENABLED=0]
    ldflags: [-s -w, *version]

archives:
  - name_template: idb_{{ .Version }}_{{ .Os }}_{{ .Arch }}
    builds_info: {owner: root, group: root, mode: 0755}
    files:
      - src: &sbom dist/idb_{{ .Version }}_{{ .Os }}_{{ .Arch }}.cdx.json
        dst: idb.cdx.json
        info: &info {owner: root, group: root, mode: 0644, mtime: "{{ .Env.COMMIT_DATE }}"}
      - src: LICENSE
        info: *info

nfpms:
  - ids: [linux]
    formats: [deb, rpm]
    file_name_template: "{{ .ConventionalFileName }}"
    maintainer: ImpossibleDB <idb@localhost>
    description: |
      A distributed document database in one program.
      Strictly serializable transactions and queries over many shards, history and indexes.
    license: MIT
    section: database
    mtime: "{{ .Env.COMMIT_DATE }}"
    rpm:
      buildhost: localhost
    contents:
      - src: bin/package/idb.service
        dst: /usr/lib/systemd/system/idb.service
        file_info: &readable {mode: 0644}
      - src: scripts/deploy/idb.sysusers
        dst: /usr/lib/sysusers.d/idb.conf
        file_info: *readable
      - src: scripts/deploy/idb.tmpfiles
        dst: /usr/lib/tmpfiles.d/idb.conf
        file_info: *readable
      - src: scripts/package/idb.yaml
        dst: /etc/idb.yaml
        type: config|noreplace
        file_info: *readable
      - src: bin/package/completion.bash
        dst: /usr/share/bash-completion/completions/idb
        file_info: *readable
      - src: docs/*.md
        dst: /usr/share/doc/idb/
        file_info: *readable
      - src: *sbom
        dst: /usr/share/idb/idb.cdx.json
        file_info: *readable
      - src: LICENSE
        dst: /usr/share/doc/idb/copyright
        file_info: *readable
    scripts:
      postinstall: scripts/package/reload.sh
      postremove: scripts/package/reload.sh

# package.sh computes the checksums, because it adds files afterwards.
checksum:
  disable: true

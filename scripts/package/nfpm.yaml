# Packages for Debian and Red Hat. package.sh fills in the variables, and a folder with the files.
name: idb
arch: ${ARCH}
version: ${VERSION}
maintainer: ImpossibleDB <idb@localhost>
description: |
  A distributed document database in one program.
  Strictly serializable transactions and queries over many shards, history and indexes.
license: ${LICENSE}
section: database
contents:
  - src: idb
    dst: /usr/bin/idb
    file_info: {mode: 0755}
  - src: idb.service
    dst: /usr/lib/systemd/system/idb.service
    file_info: {mode: 0644}
  - src: idb.sysusers
    dst: /usr/lib/sysusers.d/idb.conf
    file_info: {mode: 0644}
  - src: idb.tmpfiles
    dst: /usr/lib/tmpfiles.d/idb.conf
    file_info: {mode: 0644}
  - src: idb.yaml
    dst: /etc/idb.yaml
    type: config|noreplace
    file_info: {mode: 0644}
  - src: completion.bash
    dst: /usr/share/bash-completion/completions/idb
    file_info: {mode: 0644}
  - src: docs/*.md
    dst: /usr/share/doc/idb/
  - src: idb.cdx.json
    dst: /usr/share/idb/idb.cdx.json
    file_info: {mode: 0644}
  - src: LICENSE
    dst: /usr/share/doc/idb/copyright
scripts:
  postinstall: reload.sh
  postremove: reload.sh

apiVersion: v2
name: idb
description: ImpossibleDB, a distributed document database
type: application
version: 0.2.0

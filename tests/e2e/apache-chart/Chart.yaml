apiVersion: v2
name: zookeeper
description: Apache ZooKeeper with the names, labels, volumes and server ids of Bitnami's chart, for tests of taking over its releases
type: application
version: 13.8.7
appVersion: 3.10.0

apiVersion: v2
name: zookeeper
description: An ensemble of Quorate, a coordination service that is compatible with ZooKeeper, without an operator
type: application
version: 0.7.0
appVersion: 0.7.0

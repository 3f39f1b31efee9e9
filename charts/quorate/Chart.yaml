apiVersion: v2
name: quorate
description: Kubernetes operator for Quorate, a coordination service that is compatible with ZooKeeper clients
type: application
version: 0.7.0
appVersion: 0.7.0

apiVersion: v2
name: t4
description: An etcd-compatible key-value server that keeps its data in object storage
type: application
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.30.0-0" # for the preStop action "sleep"

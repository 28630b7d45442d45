apiVersion: v2
name: anchor
description: A strongly consistent key-value store on Raft
type: application
version: 0.13.0
appVersion: "0.13.0"
kubeVersion: ">=1.30.0-0"

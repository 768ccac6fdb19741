apiVersion: v2
name: holdfast
description: A Raft cluster that runs your tests on a pool of workers, with its monitor and recovery daemon
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.27.0-0"

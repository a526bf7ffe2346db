apiVersion: v2
name: pier
description: A container registry that is a cluster
type: application
version: 0.6.0
appVersion: v0.6.0
kubeVersion: ">=1.30.0-0"

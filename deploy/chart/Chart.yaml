apiVersion: v2
name: pier
description: A container registry that is a cluster
type: application
version: 0.2.0
appVersion: v0.2.0
kubeVersion: ">=1.30.0-0"

apiVersion: v2
name: pier
description: A container registry that is a cluster
type: application
version: 1.0.0-rc.1
appVersion: v1.0.0-rc.1
kubeVersion: ">=1.30.0-0"

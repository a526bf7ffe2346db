// Package chart tests deploy/chart without a Kubernetes. It renders the chart with the helm in the PATH, checks the
// objects with Kubernetes' own libraries, and runs the pods with Docker. It is a module of its own, since these
// libraries are large. `make test-chart` runs it; the flag -update rewrites deploy/kubernetes.yaml.
package chart

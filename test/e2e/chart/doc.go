// Package chart tests the Helm chart in deploy/chart without a Kubernetes cluster. It renders the chart with the helm
// binary in the PATH, validates the objects with Kubernetes' own libraries, and runs the pods with Docker. Start
// reading in render_test.go.
//
// The package is a separate module, because those libraries are large. Run it with `make test-chart`. The -update flag
// regenerates deploy/kubernetes.yaml.
package chart

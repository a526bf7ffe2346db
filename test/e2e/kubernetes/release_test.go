//go:build e2e

package kubernetes

import (
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/test/kit/image"
	"pier/test/kit/wait"
)

const (
	root     = "../../.."
	password = "a-password-for-the-test"
	// timeout is how long a test waits for a condition before it fails.
	timeout = 6 * time.Minute
)

// release is an installation of the chart in its own namespace.
type release struct {
	t                  *testing.T
	context, namespace string
	chart, image       string
	// machine is the name of the Kubernetes node through which clients connect, and host is its IP address.
	machine, host string
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func requireEnv(t *testing.T, name string) string {
	t.Helper()

	value := os.Getenv(name)
	if value == "" {
		t.Fatalf("%s isn't set; see test/e2e/kubernetes/doc.go", name)
	}
	return value
}

// newRelease creates a namespace with the restricted Pod Security Standard, and the chart's Secret.
func newRelease(t *testing.T) *release {
	r := &release{
		t:         t,
		context:   requireEnv(t, "KUBE_CONTEXT"),
		namespace: "piertest-" + strings.ToLower(rand.Text()[:8]),
		chart:     root + "/deploy/chart",
		image:     requireEnv(t, "KUBE_IMAGE"),
	}

	r.machine = r.get("nodes", ".items[-1].metadata.name")
	r.host = r.get("node/"+r.machine, `.status.addresses[?(@.type=="InternalIP")].address`)

	r.kubectl("create", "namespace", r.namespace)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(r.tryKubectl("", "get", "pods,events", "--output=wide"))
			t.Log(r.tryKubectl("", "logs", "--selector=test", "--prefix", "--tail=20"))
		}
		r.kubectl("delete", "namespace", r.namespace, "--wait=false")
	})

	r.kubectl("label", "namespace", r.namespace, "pod-security.kubernetes.io/enforce=restricted")
	r.kubectl("create", "secret", "generic", "pier", "--from-literal=admin-password="+password,
		"--from-literal=cluster.secret="+base64.StdEncoding.EncodeToString(image.RandomBytes(32)))
	return r
}

// run runs a program and returns its standard output. If the program fails, the error includes all of its output.
func run(input, program string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.Command(program, args...)
	cmd.Stdin = strings.NewReader(input)
	cmd.Stderr = &stderr

	out, err := cmd.Output()
	if err != nil {
		return string(out), fmt.Errorf("%s %v: %w\n%s%s", program, args, err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}

func (r *release) tryKubectl(input string, args ...string) (string, error) {
	return run(input, "kubectl", append([]string{"--context", r.context, "--namespace", r.namespace}, args...)...)
}

func (r *release) kubectl(args ...string) string {
	r.t.Helper()
	out, err := r.tryKubectl("", args...)
	must(r.t, err)
	return out
}

func (r *release) get(object, path string) string {
	r.t.Helper()
	return r.kubectl("get", object, "--output=jsonpath={"+path+"}")
}

func (r *release) create(manifest string) {
	r.t.Helper()
	_, err := r.tryKubectl(manifest, "create", "--validate=false", "--filename=-")
	must(r.t, err)
}

// await waits until an object exists, and meets a condition of `kubectl wait`.
func (r *release) await(object, condition string) {
	r.t.Helper()
	r.kubectl("wait", object, "--for=create", "--timeout", timeout.String())
	r.kubectl("wait", object, "--for="+condition, "--timeout", timeout.String())
}

func (r *release) pier(pod, command string) string {
	r.t.Helper()
	return r.kubectl(append([]string{"exec", pod, "--", "pier"}, strings.Fields(command)...)...)
}

func (r *release) helm(args ...string) error {
	common := []string{"--kube-context", r.context, "--namespace", r.namespace, "--timeout", timeout.String()}
	_, err := run("", "helm", slices.Concat(args, common)...)
	return err
}

// apply installs or upgrades the chart without waiting for the pods. The flags of earlier calls don't carry over.
func (r *release) apply(flags ...string) error {
	colon := strings.LastIndex(r.image, ":")
	return r.helm(append([]string{
		"upgrade", "--install", "pier", r.chart, "--values=testdata/values.yaml",
		"--set-string=image.repository=" + r.image[:colon] + ",image.tag=" + r.image[colon+1:],
		"--set=hostname=" + r.host + ",podLabels.test=" + r.namespace,
	}, flags...)...)
}

// deploy is like apply, but waits for the rollout, and for a healthy cluster with the given number of nodes.
func (r *release) deploy(nodes int, flags ...string) {
	r.t.Helper()
	must(r.t, r.apply(append(flags, "--wait", fmt.Sprint("--set=replicas=", nodes))...))
	r.awaitHealthy(nodes)
}

func (r *release) awaitHealthy(nodes int) {
	r.t.Helper()
	r.kubectl("rollout", "status", "statefulset/pier", "--timeout", timeout.String())

	wait.Until(r.t, timeout, "the cluster is healthy", func() error {
		status, err := r.status("pier-0")
		if err != nil {
			return err
		}

		if !status.Healthy || len(status.Nodes) != nodes {
			return fmt.Errorf("status = %+v, want %d healthy nodes", status, nodes)
		}
		return nil
	})
}

type clusterStatus struct {
	Healthy bool
	Nodes   []struct {
		Name  string
		Blobs int
	}
}

// status returns the cluster's status even if it is degraded, for example because the test machine's disk is slow.
func (r *release) status(pod string) (clusterStatus, error) {
	out, runErr := r.tryKubectl("", "exec", pod, "--", "pier", "cluster", "status", "--output=json")

	var status clusterStatus
	if err := json.Unmarshal([]byte(out), &status); err != nil {
		return status, errors.Join(runErr, err)
	}
	return status, nil
}

// countBlobs returns the number of blobs that a pod stores.
func (r *release) countBlobs(pod string) int {
	r.t.Helper()
	status, err := r.status(pod)
	must(r.t, err)

	count := 0
	for _, node := range status.Nodes {
		if node.Name == pod {
			count += node.Blobs
		}
	}
	return count
}

package chart

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/validate"
	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	corev1 "k8s.io/api/core/v1"
)

// A single pod with a certificate from a Secret is scaled to three pods in three zones, and its layers move to a
// bucket. Then one pod is repaired in maintenance mode, and the backup job runs.
func TestPodsInDockerKeepImagesThroughScalingAndMoveToBucket(t *testing.T) {
	with := func(values string) objects {
		return decode(t, render(t, chart, company, "--set=image.tag=latest,"+values))
	}

	k := newKubelet(t, with("replicas=1"))
	k.issueCertificate()
	k.serveBucket()
	k.start(0)()

	ref := name.MustParseReference("registry.example.org:5000/app:1")
	pushed, err := random.Image(10_000, 2)
	must(t, err)
	k.eventually(func() error { return remote.Write(ref, pushed, k.client()...) })

	// Scale to three pods in the same order as a StatefulSet, which adds the new pods before it replaces the old one.
	three := with("replicas=3")
	k.apply(three)
	for _, await := range []func(){k.start(1), k.start(2)} {
		await()
	}
	k.stop(0)
	k.start(0)()
	k.awaitStatus(": healthy", "zone-0", "zone-1", "zone-2")

	k.pier(0, "storage bucket set s3://images/pier --in-clear")
	k.pier(0, "storage bucket sync")

	k.apply(with("settings.maintenance={pier-1}"))
	k.stop(1)
	k.start(1)
	k.awaitStatus("pier-1 does not answer")
	t.Log(k.pier(1, "storage fsck"))

	// Check that the layers are served from the bucket after every pod has lost its local copies.
	k.apply(three)
	for _, i := range []int{1, 2, 0} {
		k.stop(i)
		claim := filepath.Join(k.files, fmt.Sprint("pier-", i), "data")
		must(t, os.Rename(filepath.Join(claim, "pier", "blobs"), filepath.Join(claim, "lost")))
		k.start(i)()
	}
	k.awaitStatus(": healthy")

	pulled, err := remote.Image(ref, k.client()...)
	must(t, err)
	must(t, validate.Image(pulled))

	k.runBackup(three.pods[0].Spec)
}

// issueCertificate creates the pods' TLS certificate, as cert-manager would, and makes the clients trust only it.
func (k *kubelet) issueCertificate() {
	certificate := filepath.Join(k.t.TempDir(), "tls.crt")
	key := run(k.t, "openssl", "req", "-x509", "-newkey", "rsa:2048", "-noenc", "-subj", "/CN=test",
		"-addext", "subjectAltName=DNS:registry.example.org", "-out", certificate, "-keyout", "-")

	text, err := os.ReadFile(certificate)
	must(k.t, err)
	k.write("tls/tls.key", key)
	k.write("tls/tls.crt", string(text))
	k.write("job/ca/ca.crt", string(text))

	k.tls = &tls.Config{RootCAs: x509.NewCertPool()}
	k.tls.RootCAs.AppendCertsFromPEM(text)
}

func (k *kubelet) serveBucket() {
	store := s3mem.New()
	must(k.t, store.CreateBucket("images"))

	listener, err := net.Listen("tcp", "10.213.0.1:0")
	must(k.t, err)
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: gofakes3.New(store).Server()}}
	server.Start()
	k.t.Cleanup(server.Close)

	k.write("pier-bucket.env", "AWS_ACCESS_KEY_ID=key\nAWS_SECRET_ACCESS_KEY=secret\nAWS_ENDPOINT_URL="+server.URL)
}

// runBackup runs the pod of the backup job, and then verifies the backup in a second pod.
func (k *kubelet) runBackup(job corev1.PodSpec) {
	k.write("pier-backup.env", "PIER_TOKEN="+k.pier(0, "robot add nightly --grant backup:**"))

	for _, command := range [][]string{job.Containers[0].Args, {"backup", "verify", "/backup/pier"}} {
		job.Containers[0].Args = command
		args := []string{"run", "--rm", "--add-host", "registry.example.org:" + k.ready[0]}

		k.t.Log(run(k.t, "docker", append(args, k.dockerArgs(job, "job", "")...)...))
		must(k.t, os.RemoveAll(filepath.Join(k.files, "job", "temporary")))
	}
}

func (k *kubelet) pier(pod int, command string) string {
	k.t.Helper()
	return run(k.t, "docker", append([]string{"exec", container(pod), "pier"}, strings.Fields(command)...)...)
}

func (k *kubelet) awaitStatus(texts ...string) {
	k.t.Helper()

	k.eventually(func() error {
		status, _ := exec.Command("docker", "exec", container(0), "pier", "cluster", "status").CombinedOutput()
		for _, text := range texts {
			if !strings.Contains(string(status), text) {
				return fmt.Errorf("the status lacks %q:\n%s", text, status)
			}
		}
		return nil
	})
}

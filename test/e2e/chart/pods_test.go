package chart

import (
	"context"
	"crypto/tls"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	corev1 "k8s.io/api/core/v1"
)

const (
	// network names the Docker network, and is also the prefix of the containers' names.
	network  = "pierchart"
	password = "a password for the test"
)

// kubelet runs the pods of the StatefulSet as Docker containers, and also stands in for their Service.
type kubelet struct {
	t   *testing.T
	pod corev1.PodSpec
	// files is a directory with a subdirectory for each volume.
	files  string
	starts int
	// tls is the TLS configuration of the clients.
	tls *tls.Config

	mu sync.Mutex
	// ready maps the number of each ready pod to its IP address.
	ready map[int]string
}

func newKubelet(t *testing.T, o objects) *kubelet {
	k := &kubelet{t: t, files: t.TempDir(), ready: make(map[int]string), tls: &tls.Config{InsecureSkipVerify: true}}
	k.apply(o)
	k.write("secret/admin-password", password)
	k.write("secret/cluster.secret", "q83vASNFZ4mrze8BI0VniavN7wEjRWeJq83vASNFZ4k=")

	run(t, "docker", "network", "create", "--subnet", "10.213.0.0/24", network)
	t.Cleanup(func() {
		for i := range 3 {
			if t.Failed() {
				logs, _ := exec.Command("docker", "logs", "--tail", "15", container(i)).CombinedOutput()
				t.Logf("%s:\n%s", container(i), logs)
			}
			// Ignore the error, because the container may never have started.
			_ = exec.Command("docker", "rm", "-fv", container(i)).Run()
		}
		run(t, "docker", "network", "rm", network)
	})

	return k
}

// apply updates the ConfigMap, and the template for the pods that start from now on.
func (k *kubelet) apply(o objects) {
	k.pod = o.nodes.Spec.Template.Spec
	k.write("settings/pier.yaml", o.settings.Data["pier.yaml"])
}

func (k *kubelet) write(path, text string) {
	path = filepath.Join(k.files, path)
	must(k.t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(k.t, os.WriteFile(path, []byte(text), 0o440))
	must(k.t, os.Chown(path, 0, int(*k.pod.SecurityContext.FSGroup)))
}

func container(i int) string { return fmt.Sprintf("%s-%d", network, i) }

// dockerArgs translates a pod specification into the last arguments of `docker run`. The variables of a Secret in
// envFrom are read from the file NAME.env, where NAME is the Secret's name.
func (k *kubelet) dockerArgs(pod corev1.PodSpec, name, zone string) []string {
	c, user := pod.Containers[0], pod.SecurityContext
	args := []string{
		"--hostname", name, "--network", network, "--read-only", "--cap-drop", "ALL", "--no-healthcheck",
		"--user", fmt.Sprintf("%d:%d", *user.RunAsUser, *user.RunAsGroup),
	}

	fields := map[string]string{"metadata.name": name, "metadata.labels['topology.kubernetes.io/zone']": zone}
	for _, e := range c.Env {
		if e.ValueFrom != nil {
			e.Value = fields[e.ValueFrom.FieldRef.FieldPath]
		}
		args = append(args, "-e", e.Name+"="+strings.ReplaceAll(e.Value, "$(PIER_NAME)", name))
	}
	for _, source := range c.EnvFrom {
		args = append(args, "--env-file", filepath.Join(k.files, source.SecretRef.Name+".env"))
	}

	for _, m := range c.VolumeMounts {
		if m.ReadOnly {
			args = append(args, "-v", filepath.Join(k.files, m.Name)+":"+m.MountPath+":ro")
			continue
		}

		claim := filepath.Join(k.files, name, m.Name)
		must(k.t, os.MkdirAll(claim, 0o777))
		// Make the volume's directory writable for everyone, as k3s does.
		must(k.t, os.Chmod(claim, 0o777))
		args = append(args, "-v", claim+":"+m.MountPath)
	}

	return slices.Concat(args, []string{c.Image}, c.Args)
}

// start starts a pod at a new address, and returns a function that waits for its probes and adds it to the Service.
func (k *kubelet) start(i int) (await func()) {
	k.starts++
	c, pod := k.pod.Containers[0], fmt.Sprint("pier-", i)
	address := fmt.Sprint("10.213.0.", 10+k.starts)

	args := []string{"run", "-d", "--name", container(i), "--ip", address, "--network-alias", pod + ".pier-nodes"}
	run(k.t, "docker", append(args, k.dockerArgs(k.pod, pod, fmt.Sprint("zone-", i%3))...)...)

	return func() {
		for _, probe := range []*corev1.Probe{c.StartupProbe, c.ReadinessProbe, c.LivenessProbe} {
			named := func(p corev1.ContainerPort) bool { return p.Name == probe.HTTPGet.Port.StrVal }
			port := c.Ports[slices.IndexFunc(c.Ports, named)].ContainerPort
			k.eventually(func() error { return get(fmt.Sprintf("http://%s:%d%s", address, port, probe.HTTPGet.Path)) })
		}

		k.mu.Lock()
		defer k.mu.Unlock()
		k.ready[i] = address
	}
}

func get(url string) error {
	resp, err := (&http.Client{Timeout: 5 * time.Second}).Get(url)
	if err != nil {
		return err
	}
	if _ = resp.Body.Close(); resp.StatusCode != http.StatusOK {
		return fmt.Errorf("GET %s = %s, want 200", url, resp.Status)
	}
	return nil
}

func (k *kubelet) stop(i int) {
	k.mu.Lock()
	delete(k.ready, i)
	k.mu.Unlock()
	run(k.t, "docker", "stop", "-t", fmt.Sprint(*k.pod.TerminationGracePeriodSeconds), container(i))
	run(k.t, "docker", "rm", "-v", container(i))
}

func (k *kubelet) eventually(check func() error) {
	k.t.Helper()
	must(k.t, retry(check))
}

func retry(check func() error) (err error) {
	for end, tick := time.Now().Add(2*time.Minute), time.Tick(200*time.Millisecond); time.Now().Before(end); <-tick {
		if err = check(); err == nil {
			break
		}
	}
	return err
}

// client returns the options of a client that logs in as the administrator, and connects to any ready pod.
func (k *kubelet) client() []remote.Option {
	transport := &http.Transport{
		TLSClientConfig: k.tls, DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			k.mu.Lock()
			ready := slices.Collect(maps.Values(k.ready))
			k.mu.Unlock()
			return (&net.Dialer{Timeout: 2 * time.Second}).DialContext(ctx, "tcp", ready[rand.IntN(len(ready))]+":5000")
		},
	}
	return []remote.Option{
		remote.WithTransport(transport), remote.WithAuth(&authn.Basic{Username: "admin", Password: password}),
	}
}

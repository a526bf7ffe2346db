//go:build e2e

package browser

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"testing/fstest"

	"pier/api/client"
	"pier/test/kit/wait"
)

// The owner of a namespace creates a robot, a grant, a webhook and a retention rule. Each of them must take effect on
// the images that Docker pushes with the robot's credentials.
func TestOwnerManagesNamespace(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	x := c.Nodes[0]
	app := host(x) + "/payments/app"

	for _, name := range []string{"olga", "quinn"} {
		c.Must(client.AddUser.Run(t.Context(), x.Control(), client.UserRequest{Name: name, Password: passwordOf(name)}))
	}

	var delivered atomic.Bool
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); bytes.Contains(body, []byte("payments/app")) {
			delivered.Store(true)
		}
	}))
	t.Cleanup(receiver.Close)

	b := openBrowser(t)
	b.logIn(x, "root")
	b.grant("olga", "owner", "payments/**")
	b.follow("Settings")
	b.follow("Owner limits")
	b.enter("Host", receiver.Listener.Addr().String())

	b.logIn(x, "olga")
	b.grant("quinn", "pull", "payments/**")

	b.follow("Settings")
	b.press("Add robot")
	b.fill("Name", "payments-ci")
	b.fill("Your password", passwordOf("olga"))
	b.enter("Repositories", "payments/**")
	b.waitForText("Secret for payments-ci")
	secret := evaluate[string](b, "document.querySelector('.secret code').innerText")

	b.follow("Settings")
	b.follow("Webhooks")
	b.follow("Add webhook")
	b.fill("Name", "payments-deploy")
	b.enter("URL", receiver.URL)
	b.waitForText("Configure the receiver with this secret.")

	docker := dockerClient{t: t, config: t.TempDir()}
	c.Must(docker.run(secret, "login", "--username", "payments-ci", "--password-stdin", host(x)))
	for _, tag := range []string{"v1", "pr-1", "pr-2"} {
		c.Must(docker.pushNew(app + ":" + tag))
	}
	if err := docker.pushNew(host(x) + "/team/app:1"); err == nil {
		t.Error("the robot's push outside its namespace succeeded, want a refusal")
	}

	wait.Until(t, waitTimeout, "the webhook reports a push", func() error {
		if !delivered.Load() {
			return errors.New("the receiver got no event for payments/app")
		}
		return nil
	})

	b.follow("Settings")
	b.follow("Policies")
	b.enter("Repositories", "payments/**")
	b.follow("Add retention rule")
	b.fill("Tags", "pr-*")
	b.enter("Keep the newest images", "1")
	b.waitForText("1 of 3 tags would be deleted", "payments/app:pr-1")
	b.follow("Save")
	b.waitForText("keep-last 1 for pr-*", "set by the owners of payments")

	c.Must(client.RunPolicies.Run(t.Context(), x.Control(), client.PolicyRunRequest{}))
	for tag, want := range map[string]bool{"v1": true, "pr-1": false, "pr-2": true} {
		if got := asUser(c, "quinn").digest(app+":"+tag).Hex != ""; got != want {
			t.Errorf("success of quinn's pull of the tag %s = %t, want %t", tag, got, want)
		}
	}

	b.follow("Activity")
	b.waitForText("payments-ci pushed payments/app:v1", "payments-deploy")
}

// grant adds a grant on the Access page.
func (b *tab) grant(subject, right, pattern string) {
	b.Helper()
	b.follow("Settings")
	b.press("Add grant")
	b.fill("User, robot or group", subject)
	evaluate[string](b, fmt.Sprintf("%s.value = %q", visible("select", "Permission"), right))

	if status := b.enter("Repositories", pattern); status != http.StatusOK {
		b.Fatalf("granting %s to %s: status = %d, want 200", right, subject, status)
	}
}

// dockerClient runs the docker command with a configuration directory of its own.
type dockerClient struct {
	t      *testing.T
	config string
}

func (d dockerClient) run(stdin string, args ...string) error {
	cmd := exec.Command("docker", args...)
	cmd.Env = append(os.Environ(), "DOCKER_CONFIG="+d.config)
	cmd.Stdin = strings.NewReader(stdin)

	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("docker %s: %w: %s", args[0], err, output)
	}
	return nil
}

// pushNew makes a small image and returns the error of pushing it. The image is removed when the test ends.
func (d dockerClient) pushNew(image string) error {
	d.t.Helper()

	var layer bytes.Buffer
	archive := tar.NewWriter(&layer)
	if err := errors.Join(archive.AddFS(fstest.MapFS{"name": {Data: []byte(image)}}), archive.Close()); err != nil {
		d.t.Fatal(err)
	}

	if err := d.run(layer.String(), "import", "-", image); err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(func() {
		if err := d.run("", "rmi", image); err != nil {
			d.t.Error(err)
		}
	})

	return d.run("", "push", image)
}

//go:build e2e

package receivers

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"pier/api/client"
	"pier/test/kit/harness"
	"pier/test/kit/ports"
)

// hooks configures the receiver to create a file that is named after the tag, if the X-Signature header is valid.
const hooks = `[{
	"id": "deploy", "execute-command": "/usr/bin/touch", "command-working-directory": %q,
	"pass-arguments-to-command": [{"source": "payload", "name": %q}],
	"trigger-rule": {"match": {
		"type": "payload-hmac-sha256", "secret": "right", "parameter": {"source": "header", "name": "X-Signature"}
	}}
}]`

// Debian's webhook program can verify the signatures of Pier's webhook deliveries. It is a separate process, so the
// node runs on the real clock.
func TestDebianWebhookChecksTheSignature(t *testing.T) {
	c := harness.StartWith(t, 1, harness.Options{Loopback: true})
	x := c.Nodes[0]
	for format, field := range map[string]string{"cloudevents": "data.tag", "harbor": "event_data.resources.0.tag"} {
		dir, address := t.TempDir(), ports.Address(t)
		c.Must(os.WriteFile(filepath.Join(dir, "hooks.json"), fmt.Appendf(nil, hooks, dir, field), 0o600))
		host, port, _ := net.SplitHostPort(address)
		program := exec.CommandContext(t.Context(), "webhook", "-ip", host, "-port", port, "-hooks", dir+"/hooks.json")
		c.Must(program.Start())
		t.Cleanup(func() { _ = program.Wait() })

		c.Must(client.AddWebhook.Run(t.Context(), x.Control(), client.WebhookRequest{
			Name: format, URL: new("http://" + address + "/hooks/deploy"), Format: &format, Secret: new("wrong"),
			Registry: new("registry.lan"),
		}))
		c.Eventually("the receiver refuses a wrong secret", func() bool {
			result, err := client.TestWebhook.Do(t.Context(), x.Control(), client.WebhookTestRequest{Name: format})
			return err == nil && strings.Contains(result.Failure, "evaluating hook rules")
		})
		c.Must(client.SetWebhook.Run(t.Context(), x.Control(), client.WebhookRequest{Name: format, Secret: new("right")}))
		c.Must(x.Push(harness.NewImage("team/app", format, 10)))
		c.Eventually("the receiver has run its command", func() bool {
			_, err := os.Stat(filepath.Join(dir, format))
			return err == nil
		})
	}
}

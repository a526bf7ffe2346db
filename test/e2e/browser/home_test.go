//go:build e2e

package browser

import (
	"testing"

	"github.com/chromedp/chromedp"

	"pier/api/client"
)

// On a phone-sized screen, the owner of a namespace can find the namespace, visit its tabs, and add a robot account.
func TestOwnerFindsNamespaceOnAPhone(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	x := c.Nodes[0]

	owner := client.Grant{Subject: "alice", Right: "owner", Pattern: "pay/**"}
	c.Must(client.AddGrant.Run(t.Context(), x.Control(), owner))
	for _, repo := range []string{"pay/api", "team/app"} {
		asUser(c, "alice").pushRandom(host(x) + "/" + repo + ":1")
	}

	b := openBrowser(t)
	run(b, "resize", chromedp.EmulateViewport(390, 800))
	b.logIn(x, "alice")
	b.follow("Name")
	b.enter("Filter by name", "api")
	b.waitForText("1 repository, 1 tag", "pay/api")
	b.check("home")

	b.follow("pay")
	for _, name := range []string{"Policies", "Webhooks", "Signers", "Access"} {
		b.follow(name)
		b.check("namespace " + name)
	}

	b.press("Add robot")
	b.fill("Name", "pay-ci")
	b.enter("Your password", passwordOf("alice"))
	b.waitForText("Secret for pay-ci")

	b.visit(x.URL() + "/pay/?tab=activity")
	b.waitForText("pay-ci", "pay/api:1")
	b.check("namespace Activity")
}

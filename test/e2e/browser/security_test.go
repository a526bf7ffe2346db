//go:build e2e

package browser

import (
	"os"
	"testing"

	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
)

// A user follows a critical finding from the Security page to its vulnerability, and on to the image.
func TestSecurityPageLeadsToAffectedImage(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	alice, node := asUser(c, "alice"), c.Nodes[0]

	scan, err := os.ReadFile("../../../images/report/testdata/grype.sarif.json")
	c.Must(err)
	attachment, err := mutate.AppendLayers(empty.Image, static.NewLayer(scan, "application/sarif+json"))
	c.Must(err)

	scanned := alice.pushRandom(host(node) + "/team/app:1.0")
	alice.push(host(node)+"/team/app:sha256-"+scanned.Hex+".att", attachment)
	alice.pushRandom(host(node) + "/team/new:1.0")

	b := openBrowser(t)
	b.logIn(node, "root")
	b.follow("Security")
	b.follow("2 images have no complete scan, and may be affected.")
	b.waitForText("team/new:1.0", "not scanned", "team/app:1.0", "scan has no date")

	b.follow("Critical 1")
	b.follow("CVE-2026-1234")
	b.waitForText("flask", "Fixed in 2.3.9")

	b.follow("team/app:1.0")
	b.waitForText("1 critical")

	// If a repository's name matches the search too, the browser loads the matching packages in a second request.
	alice.pushRandom(host(node) + "/team/flask:1.0")
	b.enter("Search repositories, tags, digests, packages and vulnerabilities", "flask")
	b.waitForText("team/flask", "Images searched: 3.", "team/app:1.0")
}

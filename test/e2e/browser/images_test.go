//go:build e2e

package browser

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/random"
)

// wantOnFirstScreen checks that a link or a button can be tapped without scrolling.
func (b *tab) wantOnFirstScreen(name string) {
	b.Helper()

	script := fmt.Sprintf(`(box => scrollY === 0 && box.top >= 0 && box.bottom <= innerHeight &&
		box.left >= 0 && box.right <= innerWidth)(%s.getBoundingClientRect())`, linkOrButtonNamed(name))
	if !evaluate[bool](b, script) {
		b.Errorf("%q isn't visible without scrolling", name)
	}
}

// After a real client has pushed images, a user finds, copies, rolls back, deletes and restores tags in the browser.
func TestRollBackDeleteAndRestoreTags(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	alice, first, second := asUser(c, "alice"), c.Nodes[0], c.Nodes[1]
	b := openBrowser(t)
	for _, scripts := range []bool{true, false} {
		repo := map[bool]string{true: "team/app", false: "team/plain"}[scripts]
		var images [2]v1.Image
		for i := range images {
			image, err := random.Image(1<<10, 2)
			c.Must(err)
			images[i] = image
		}
		latest := host(first) + "/" + repo + ":latest"
		old := alice.push(host(first)+"/"+repo+":1.0", images[0])
		alice.push(latest, images[0])
		now := alice.push(host(second)+"/"+repo+":1.1", images[1])
		alice.push(latest, images[1])

		if !scripts {
			b.withoutScripts()
		}
		b.logIn(first, "root")
		b.enter("Search repositories, tags, digests, packages and vulnerabilities", repo[2:])
		b.follow(repo)
		b.waitForText("docker pull " + host(first) + "/" + repo + ":latest")
		if scripts {
			b.press("Copy")
			b.waitForText("Copied")
			pulled := strings.TrimPrefix(b.clipboard(), "docker pull ")
			if alice.digest(pulled) != now {
				t.Errorf("the copied command pulls %s, want an image with the digest %s", pulled, now)
			}
		}

		// On a phone, a rollback takes two taps and no scrolling.
		run(b, "resize", chromedp.EmulateViewport(390, 660))
		b.wantOnFirstScreen("Roll back…")
		b.press("Roll back…")
		b.waitForText("Roll back " + repo + ":latest to 1.0?")
		b.wantOnFirstScreen("Roll back latest")
		b.follow("Roll back latest")
		b.waitForText("Rolled back " + repo + ":latest")
		if got := alice.digest(host(second) + "/" + repo + ":latest"); got != old {
			t.Errorf("after the rollback, latest points to %s, want %s", got, old)
		}

		run(b, "resize", chromedp.EmulateViewport(1280, 800))
		b.follow("1.1")
		b.press("Delete tag…")
		b.follow("Delete")
		b.followTab("history")
		if got := alice.digest(host(second) + "/" + repo + ":1.1"); got != (v1.Hash{}) {
			t.Errorf("the deleted tag still points to %s, want it to be gone", got)
		}
		b.follow("Restore")
		if got := alice.digest(host(second) + "/" + repo + ":1.1"); got != now {
			t.Errorf("the restored tag points to %s, want %s", got, now)
		}
	}
}

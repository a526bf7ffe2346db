//go:build e2e

package browser

import (
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
)

// clickCheckbox clicks the checkbox with the given label.
func (b *tab) clickCheckbox(label string) {
	b.Helper()
	run(b, "tick "+label, chromedp.Click(field(label)))
}

// followTab opens a tab of a repository's page. The main navigation has links with the same names.
func (b *tab) followTab(name string) {
	b.Helper()
	link := chromedp.JSPath(`document.querySelector('.tabs a[href$="tab=` + name + `"]')`)
	b.load("open the tab "+name, chromedp.Click(link))
}

// The test uses the forms for a repository, its policy and its trash. Finally, it checks that pages report a stopped
// node.
func TestRepositoryFormsApplyChanges(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	alice, first := asUser(c, "alice"), c.Nodes[0]
	for _, tag := range []string{"1.10", "1.11", "1.7", "1.8", "1.9"} {
		image, err := random.Image(1<<10, 1)
		c.Must(err)
		about := map[string]string{"org.opencontainers.image.description": "The shop's API"}
		alice.push(host(first)+"/team/app:"+tag, mutate.Annotations(image, about).(v1.Image))
	}
	b := openBrowser(t)
	b.logIn(first, "root")
	b.visit(first.URL() + "/team")
	b.follow("team/app")
	b.waitForText("The shop's API")
	b.follow("Version")
	if got := evaluate[string](b, "document.querySelector('tbody b').innerText"); got != "1.11" {
		t.Errorf("first tag after sorting by version = %s, want 1.11", got)
	}

	b.clickCheckbox("Select all")
	b.follow("Delete selected…")
	b.waitForText("Delete 5 tags?")
	b.follow("Cancel")
	b.clickCheckbox("Select 1.7")
	b.clickCheckbox("Select 1.8")
	b.follow("Delete selected…")
	b.follow("Delete")
	b.waitForText("Deleted 2 of 2 tags")
	b.followTab("history")
	b.follow("Trash")
	b.press("Empty the trash…")
	b.follow("Delete permanently")
	b.waitForText("Emptied the trash.", "The trash is empty.")

	b.visit(first.URL() + "/team/app")
	b.followTab("settings")
	b.follow("Edit the policy")
	b.enter("Keep the newest images", "1")
	b.waitForText("2 of 3 tags would be deleted", "lower version 1.9 kept")
	b.fill("Keep the highest versions", "2")
	if strings.Contains(b.text(), "would be deleted") {
		t.Error("the outdated preview is still shown after the policy was edited, want it hidden")
	}
	b.press("Other rules")
	b.clickCheckbox("Accept indexes that lack some platforms")
	b.follow("Preview")
	b.waitForText("No tags would be deleted")
	b.follow("Save")
	b.waitForText("Saved the policy of team/app", "keep-versions 2", "sparse-indexes allowed")
	b.follow("Edit team/app")
	b.follow("Remove all rules…")
	b.waitForText("Rules that will no longer apply")

	b.visit(first.URL() + "/team/app:1.9")
	b.follow("Show as JSON")
	b.waitForText(`"schemaVersion"`)
	b.visit(first.URL() + "/team/app:1.9")
	b.follow("Purge…")
	b.follow("Delete permanently")
	b.waitForText("Earlier backups")
	if got := alice.digest(host(first) + "/team/app:1.9"); got != (v1.Hash{}) {
		t.Errorf("the purged tag still points to %s, want it to be gone", got)
	}

	b.press("Add tag…")
	b.enter("New tag", "qa")
	b.waitForText("team/app:qa now points to")

	b.followTab("readme")
	b.follow("Edit the description and README")
	evaluate[string](b, "document.querySelector('textarea').value = 'Run **this** image'")
	b.enter("Description", "Orders and payments")
	b.waitForText("Orders and payments", "Run this image")

	b.followTab("settings")
	b.press("Rename…")
	evaluate[string](b, "document.querySelector('#rename [name=name]').value = ''")
	b.enter("New name", "team/web")
	b.waitForText("Renamed team/app to team/web.", "These rules no longer apply: keep-last 1")
	b.followTab("settings")
	b.press("Delete repository…")
	b.follow("Delete")
	b.waitForText("Deleted team/web.")
	b.follow("Activity")
	b.waitForText("root renamed team/app to team/web", "root emptied the trash of team/app", "root purged team/app@")

	c.Nodes[2].Stop()
	c.Eventually("a page names the node that is down", func() bool {
		b.visit(first.URL() + "/-/trash")
		return strings.Contains(b.text(), "Unreachable nodes: "+c.Nodes[2].Name)
	})
	b.follow("View nodes")
}

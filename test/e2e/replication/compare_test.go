//go:build e2e

package replication

import (
	"slices"
	"strings"
	"testing"

	ggcr "github.com/google/go-containerregistry/pkg/v1"
	"github.com/opencontainers/go-digest"
)

func digestsIn(t testing.TB, index ggcr.ImageIndex) (digests []digest.Digest) {
	manifest, err := index.IndexManifest()
	must(t, err)

	for _, entry := range manifest.Manifests {
		digests = append(digests, digest.Digest(entry.Digest.String()))
	}
	return digests
}

// exceptions names the referrers in which the two sides may differ.
type exceptions struct {
	// mayLinger holds the reports, which stay at the destination after the source has replaced them.
	mayLinger map[digest.Digest]bool
	// mayBeLate holds the reports that may have caused no event, and then wait for the next comparison.
	mayBeLate map[digest.Digest]bool
}

// comparison checks that a destination has what the source has, and counts what it has found.
type comparison struct {
	t        testing.TB
	from, to repository
	exceptions

	tags, signatureTags, referrers int
}

// compare checks every selected tag of a repository, with its platforms and all their attachments.
func compare(s *source, d *destination, repo string, allowed exceptions) comparison {
	s.t.Helper()
	c := comparison{t: s.t, from: s.repository(repo), to: d.repository(repo), exceptions: allowed}

	for _, tag := range c.from.tags() {
		if strings.HasPrefix(tag, "v") && c.compareTag(tag) {
			c.tags++
		}
	}

	for _, tag := range c.to.tags() {
		if !strings.HasPrefix(tag, "v") && !strings.HasPrefix(tag, "sha256-") {
			c.t.Errorf("the destination has %s:%s, which isn't selected", repo, tag)
		}
	}
	return c
}

// compareTag reports whether the source has the tag.
func (c *comparison) compareTag(tag string) bool {
	want := c.from.resolve(tag)
	if want == "" {
		return false
	}

	if got := c.to.resolve(tag); got != want {
		c.t.Errorf("%s:%s is %q, want %s", c.to.name, tag, got, want)
		return true
	}

	c.compareManifest(want)
	return true
}

func (c *comparison) compareManifest(d digest.Digest) {
	for _, child := range c.to.download(d) {
		c.compareManifest(child)
	}
	if c.compareTag("sha256-" + d.Encoded() + ".sig") {
		c.signatureTags++
	}

	want := c.from.referrers(d)
	got := c.to.referrers(d)

	for _, referrer := range want {
		switch {
		case slices.Contains(got, referrer):
			c.referrers++
			c.compareManifest(referrer)
		case !c.mayBeLate[referrer]:
			c.t.Errorf("%s@%s has the referrers %v, want %s among them", c.to.name, d, got, referrer)
		}
	}

	for _, referrer := range got {
		if !slices.Contains(want, referrer) && !c.mayLinger[referrer] {
			c.t.Errorf("%s@%s has the referrer %s, which the source lacks", c.to.name, d, referrer)
		}
	}
}

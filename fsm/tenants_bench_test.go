package fsm

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
	"pier/internal/pattern"
)

// BenchmarkCostliestEntries reports the CPU time of the costliest log entries that a team can cause, including their
// commits. No other team's change is applied meanwhile, so each should stay below half a second.
func BenchmarkCostliestEntries(b *testing.B) {
	for b.Loop() {
		s := open(b, filepath.Join(b.TempDir(), "state.db"))
		c := costlyTeam{B: b, s: s, repo: oci.Repo("a" + strings.Repeat("/a", 126))}
		c.addPolicies()
		c.useManyTags()
		c.useManyLayers()
		c.fillEvents()
	}
}

type costlyTeam struct {
	*testing.B
	s    *Machine
	repo oci.Repo
}

func (c costlyTeam) cpuTime() time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		c.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func (c costlyTeam) measure(name string, cmd Command) {
	before := c.cpuTime()
	must(c, c.s, cmd)
	c.ReportMetric((c.cpuTime() - before).Seconds(), "s/"+name)
}

// addPolicies sets up the worst case: three nested namespaces, each with as many matching policies as possible.
func (c costlyTeam) addPolicies() {
	must(c, c.s, PutGrant{Grant: Grant{Subject: "group:a", Right: "owner", Pattern: "a/**"}})

	for layer := range 3 {
		patterns := []string{fmt.Sprintf("*%sz%d", strings.Repeat("?", 62), layer)}
		for i := range 99 {
			patterns = append(patterns, fmt.Sprintf("z%d%018d", layer, i))
		}
		if err := pattern.CheckCost(patterns...); err != nil {
			c.Fatal(err)
		}

		for depth := layer; depth < 7; depth++ {
			policy := Policy{
				Pattern: strings.Repeat("a/", depth+1) + "**", Immutable: pattern.NewTagList(patterns...), Quota: 1 << 40,
			}
			must(c, c.s, EditPolicy{Put: PutPolicy{Policy: policy}, Namespace: pattern.Namespace(c.repo[:2*layer+1])})
		}
	}
}

func (c costlyTeam) useManyTags() {
	tags := longTags(maxTagsDeleted)
	must(c, c.s, numberedIndex(c.repo, -1, tags...))

	before := c.cpuTime()
	_, _ = do(c, c.s, Restricted{Command: DeleteRepository{Repo: c.repo}}) // The search for immutable tags gives up.
	c.ReportMetric((c.cpuTime() - before).Seconds(), "s/delete-repository")

	// Shuffle the tags, because changes to scattered tags with long histories rewrite the most database pages.
	rand.Shuffle(len(tags), func(i, j int) { tags[i], tags[j] = tags[j], tags[i] })

	var last PutManifest
	for n := range recentMoves + 10 {
		last = numberedIndex(c.repo, n, tags[:maxRestrictedTags+maxRestrictedMoves/(recentMoves+20)]...)
		must(c, c.s, last)
	}

	purged := numberedIndex(c.repo, -2, last.Tags[maxRestrictedTags:]...)
	c.measure("push-tags", purged)
	c.measure("purge", Restricted{Command: Purge{Repo: c.repo, Digest: purged.Digest}})

	must(c, c.s, setPolicy(Policy{Pattern: "a/**", Quota: 1}))
	c.measure("delete-tags", Restricted{Command: DeleteManifest{Repo: c.repo, Digest: last.Digest}})
	c.measure("empty-trash", SweepBatch{Sweep: Sweep{Before: c.s.AppliedIndex() + 1, Trash: true}, Size: 250})
	must(c, c.s, removePolicy("a/**"))
}

func (c costlyTeam) useManyLayers() {
	layers := make([]digest.Digest, oci.MaxReferences-1)
	for i := range layers {
		layers[i] = blobDigest(i)
		must(c, c.s, LinkBlob{Repo: c.repo, Digest: layers[i], Size: 1})
	}

	large := image(c.repo, layers, "", longTags(maxRestrictedTags)...)
	c.measure("push-layers", large)
	c.measure("delete-layers", Restricted{Command: DeleteManifest{Repo: c.repo, Digest: large.Digest}})
	wantRefusal(c, c.s, Restricted{Command: Purge{Repo: c.repo, Digest: large.Digest}}, ErrTooManyTags)
	must(c, c.s, Purge{Repo: c.repo, Digest: large.Digest})

	for _, layer := range layers[:maxRestrictedParts] {
		must(c, c.s, LinkBlob{Repo: c.repo, Digest: layer, Size: 1})
	}
	large = image(c.repo, layers[:maxRestrictedParts], "")
	must(c, c.s, large)
	c.measure("purge-layers", Restricted{Command: Purge{Repo: c.repo, Digest: large.Digest}})

	list := Document{Kind: KindInUse, Name: "a", Body: make([]byte, MaxLargeDocument)}
	c.measure("report-in-use", PutLargeDocument{Document: list})
}

func (c costlyTeam) fillEvents() {
	_, stored, _ := c.s.Events(0, 0)
	addEvents(c, c.s, c.repo, 3*MaxEvents-1-int(stored.Last))
	c.measure("trim-events", numberedIndex(c.repo, -3, "last"))
}

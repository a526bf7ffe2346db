package api

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/cmd/pier/scan"
	"pier/fsm"
	"pier/images"
	"pier/images/inspect"
	"pier/images/propose"
	"pier/images/transfer"
	"pier/internal/oci"
)

// Every platform has the same critical finding, which a VEX statement can dismiss. Only an SBOM lists the package.
const (
	gatedTag    = "stable"
	finding     = "CVE-2026-1001"
	sbomPackage = "only-in-the-sbom"

	criticalReport = `{"descriptor":{"name":"grype"},"matches":[{"vulnerability":{"id":"` + finding + `",
		"severity":"Critical"},"artifact":{"name":"flask","version":"2.3.2","purl":"pkg:pypi/flask@2.3.2"}}]}`
	vexStatement = `{"@context":"https://openvex.dev/ns/v0.2.0","author":"Security","statements":[{"vulnerability":
		{"name":"` + finding + `"},"products":[{"@id":"pkg:pypi/flask"}],
		"status":"not_affected","impact_statement":"unused"}]}`
	sbom = `{"spdxVersion":"SPDX-2.3","name":"app","packages":[{"name":"` + sbomPackage + `"}]}`
)

// properties is what an image owes to its attachments.
type properties struct{ signed, dismissed, described bool }

// expected applies the rule in docs/concepts/garbage-collection.md to the builds that are still stored.
func (t *team) expected(s *subject) properties {
	result := s.attached

	// A signature covers only the manifest that it names, and the entries of that manifest.
	if s.platform != nil {
		result.dismissed = result.dismissed || s.platform.attached.dismissed
		result.described = result.described || s.platform.attached.described
		return result
	}

	for _, build := range t.home.stored(t.builds) {
		if build.platform == s {
			result.signed = result.signed || build.attached.signed
			result.dismissed = result.dismissed || build.attached.dismissed
			result.described = result.described || build.attached.described
		}
	}
	return result
}

func (t *team) subjects() []*subject { return slices.Concat(t.platforms, t.builds) }

func (t *team) subjectOf(d digest.Digest) *subject {
	all := t.subjects()
	return all[slices.IndexFunc(all, func(s *subject) bool { return s.Digest == d })]
}

// checkAllPaths asks each feature about every stored image.
func (t *team) checkAllPaths() {
	tagged := slices.Collect(maps.Values(t.home.tags(appRepo)))
	findings := call(t.home, client.Find, client.FindRequest{Text: finding, Pattern: appRepo}).Matches
	packages := call(t.home, client.Find, client.FindRequest{Text: sbomPackage, Pattern: appRepo}).Matches

	for _, s := range t.home.stored(t.subjects()) {
		want := t.expected(s)
		agree := func(path string, got, want bool) {
			if got != want {
				t.Errorf("%s of %s (an index: %t) = %t, want %t", path, s.Digest, s.platform != nil, got, want)
			}
		}

		if got := t.home.observe(appRepo, s.Digest); got != want {
			t.Errorf("`image verify` and `image show` say %+v about %s, want %+v", got, s.Digest, want)
		}
		agree("the success of `scan run --fail-on`", t.home.passesScan(s.Digest), want.dismissed)
		agree("the gate's approval", t.home.passesGate(s.Digest), want.dismissed)

		page := t.home.See(t.home.node, "/"+appRepo+"@"+s.Digest.String(), 200, "").Content
		agree("a dismissal on the page", bytes.Contains(page, []byte("not affected")), want.dismissed)
		agree("an SBOM on the page", bytes.Contains(page, []byte("1 package")), want.described)

		if s.platform != nil && !want.dismissed && t.expected(s.platform).dismissed {
			t.counts[siblingDismissed]++
		}

		// A pull would keep an untagged image, and searches cover only tagged images.
		if !slices.Contains(tagged, s.Digest) {
			continue
		}

		pull := t.home.Do("GET", "/v2/"+appRepo+"/manifests/"+s.Digest.String(), nil, t.home.As("cluster"))
		agree("the success of a pull", pull.StatusCode == 200, want.signed)

		isOfImage := func(m client.Match) bool { return m.Digest == s.Digest.String() }
		isOpen := func(m client.Match) bool { return isOfImage(m) && m.Dismissal == nil }
		agree("an open finding in `scan find`", slices.ContainsFunc(findings, isOpen), !want.dismissed)
		agree("the package in `scan find`", slices.ContainsFunc(packages, isOfImage), want.described)
	}
}

// checkCleanup runs a cleanup, which must change nothing about the images that stay tagged, or that are pulled.
func (t *team) checkCleanup(pulled []*subject, cleanUp func()) {
	before := make(map[*pipeline]map[digest.Digest]properties)
	for _, p := range []*pipeline{t.home, t.site} {
		before[p] = make(map[digest.Digest]properties)
		for _, s := range p.stored(t.subjects()) {
			before[p][s.Digest] = p.observe(appRepo, s.Digest)
		}
	}
	storedBuilds := len(t.home.stored(t.builds))

	cleanUp()

	for p, observed := range before {
		kept := slices.Collect(maps.Values(p.tags(appRepo)))
		if p == t.home {
			for _, s := range pulled {
				kept = append(kept, s.Digest)
			}
		}

		for _, d := range kept {
			if got := p.observe(appRepo, d); got != observed[d] {
				t.Errorf("after a cleanup (at home: %t), %s has %+v, want %+v as before", p == t.home, d, got, observed[d])
			}
		}
	}

	t.counts[buildCollected] += storedBuilds - len(t.home.stored(t.builds))
	if len(t.home.stored(t.subjects())) == 0 {
		return // The repository is gone.
	}

	for _, untagged := range call(t.home, client.ListUntagged, client.UntaggedRequest{Repository: appRepo}).Images {
		if slices.ContainsFunc(untagged.Reasons, func(reason client.Reason) bool { return reason.VouchesFor != "" }) {
			t.counts[keptForPlatform]++
		}
	}
}

// checkTravelers checks the builds whose index or attestation an import has brought to the offline site.
func (t *team) checkTravelers(arrived []*subject, releases map[string]digest.Digest, notes []transfer.Note) {
	released := slices.Collect(maps.Values(releases))
	extra := make(map[*subject]int)

	for _, build := range arrived {
		if slices.Contains(released, build.Digest) {
			continue
		}

		extra[build.platform]++
		isNamed := func(note transfer.Note) bool { return strings.Contains(note.Text, build.Digest.String()+" was added") }

		switch {
		case build.isDeletedByHand && !t.isLastRecord(build):
			t.Errorf("the deleted build %s has traveled, want it to stay at home", build.Digest)
		case !slices.Contains(released, build.platform.Digest):
			t.Errorf("the build %s has traveled with another index, want it to stay at home", build.Digest)
		case extra[build.platform] > 1:
			t.Errorf("the platform %s has taken several builds along, want at most one", build.platform.Digest)
		case slices.ContainsFunc(notes, isNamed):
			t.counts[indexAdded]++
		case t.site.has(build.Digest):
			t.Errorf("the export has added the index %s, but its notes are %v, want it named", build.Digest, notes)
		}
	}
}

// isLastRecord reports whether a build's attestation is all that remains at home of the builds of its platform, even in
// the trash. An export includes such an attestation, as docs/guides/air-gap.md says.
func (t *team) isLastRecord(build *subject) bool {
	isInTrash, err := t.home.node.State.HasDeletedParent(appRepo, build.attestation)
	t.home.Must(isInTrash, err)

	isSibling := func(s *subject) bool { return s != build && s.platform == build.platform }
	return !isInTrash && !t.home.has(build.Digest) && !slices.ContainsFunc(t.home.buildsAmong(t.builds), isSibling)
}

// checkSite checks that each release has arrived with what belongs to it, unless the export has said otherwise.
func (t *team) checkSite(releases map[string]digest.Digest, notes []transfer.Note) {
	for tag, d := range releases {
		s := t.subjectOf(d)
		got, want := t.site.observe(appRepo, d), t.expected(s)

		isLeftOut := func(what string) bool {
			return s.platform == nil && slices.ContainsFunc(notes, func(note transfer.Note) bool {
				named := releases[strings.TrimPrefix(note.Image, appRepo+":")]
				return named == d && strings.Contains(note.Text, what+" was left out")
			})
		}

		isComplete := (got.signed || isLeftOut("signature")) && (got.described || !want.described || isLeftOut("SBOM"))
		if !isComplete || (s.platform != nil && got != want) {
			t.Errorf("at the offline site, %s has %+v, want %+v or a reason among %v", tag, got, want, notes)
		}
	}
}

// call makes an admin call as an administrator.
func call[In, Out any](p *pipeline, c client.Call[In, Out], in In) Out {
	p.Helper()

	out, err := c.Do(p.Context(), p.clientOf("root"), in)
	p.Must(out, err)
	return out
}

func (p *pipeline) has(d digest.Digest) bool { return p.node.Images.Inspector.Has(appRepo, d) }

func (p *pipeline) stored(all []*subject) []*subject {
	return slices.DeleteFunc(slices.Clone(all), func(s *subject) bool { return !p.has(s.Digest) })
}

// buildsAmong returns the builds of which the registry has the index or the attestation.
func (p *pipeline) buildsAmong(all []*subject) []*subject {
	return slices.DeleteFunc(slices.Clone(all), func(s *subject) bool { return !p.has(s.Digest) && !p.has(s.attestation) })
}

// tags returns the tags of a repository, apart from those of signatures.
func (p *pipeline) tags(repo oci.Repo) map[string]digest.Digest {
	tags := make(map[string]digest.Digest)
	for tag, err := range p.node.State.AllTagsByTime(repo) {
		if errors.Is(err, fsm.ErrNameUnknown) {
			break
		}
		p.Must(tag, err)

		if !inspect.IsAttachmentTag(tag.Tag) {
			tags[string(tag.Tag)] = tag.Digest
		}
	}
	return tags
}

// observe asks as `pier image verify` and `pier image show` do.
func (p *pipeline) observe(repo string, d digest.Digest) properties {
	verified := call(p, client.Verify, client.ImageRequest{Repository: repo, Digest: d.String()})
	shown := call(p, client.InspectImage, client.InspectRequest{Repository: repo, Digest: d.String()})

	return properties{
		signed:    len(verified.Signers) > 0,
		dismissed: len(shown.Findings.Dismissed) > 0,
		described: slices.ContainsFunc(shown.Attachments, func(a client.ImageAttachment) bool { return a.Kind == "SBOM" }),
	}
}

// passesScan runs `pier scan run --fail-on` for an image that has a recent report, so that no scanner is started.
func (p *pipeline) passesScan(d digest.Digest) bool {
	var results []scan.Result
	options := scan.Options{
		Selectors: []scan.Selector{{Pattern: appRepo, Reference: d.String()}},
		Scanner:   scan.Command("grype", "false"),
		Every:     24 * time.Hour,
		Timeout:   time.Minute,
		Gate:      true,
		OnResult:  func(result scan.Result) { results = append(results, result) },
		Warn:      func(string) {},
	}

	p.Must(scan.Run(p.Context(), p.scanner, options))
	if len(results) != 1 || results[0].Findings == nil {
		p.Fatalf("scanning %s gives %+v, want one result with findings", d, results)
	}
	return results[0].Findings.Critical == 0
}

// passesGate asks the release gate about an image. It sets no tag, because deleting that would change the trash.
func (p *pipeline) passesGate(d digest.Digest) bool {
	tagging := fsm.PutManifest{Repo: appRepo, Digest: d, Tags: []oci.Tag{gatedTag}}

	err := p.node.Images.Gate.CheckTags(p.Context(), propose.Internal("the test"), tagging)
	if _, isRefusal := errors.AsType[*images.ScanGateError](err); !isRefusal {
		p.Must(nil, err)
	}
	return err == nil
}

package api

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/backup"
	"pier/api/client"
	"pier/images/transfer"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/buildkit"
	"pier/test/kit/cosign"
	"pier/test/kit/image"
	"pier/test/kit/tier"
)

const stepsPerSeed = 60

// step is something that a team or the registry does. run returns false if the step isn't possible now.
type step struct {
	name   string
	weight int
	run    func(*team) bool
}

var steps = []step{
	{"change the source", 1, (*team).changeSource},
	{"rebuild", 5, (*team).rebuild},
	{"rebuild and sign", 3, (*team).rebuildAndSign},
	{"sign", 1, (*team).signAny},
	{"attach a VEX statement", 2, (*team).dismiss},
	{"attach an SBOM", 2, (*team).describe},
	{"release an index", 3, (*team).releaseIndex},
	{"release a platform", 3, (*team).releasePlatform},
	{"release from a branch", 1, (*team).releaseFromBranch},
	{"deploy by digest", 1, (*team).deploy},
	{"delete a tag", 2, (*team).deleteTag},
	{"delete a build", 1, (*team).deleteBuild},
	{"pass some days", 4, (*team).passDays},
	{"collect garbage now", 1, (*team).collectNow},
	{"empty the trash", 1, (*team).emptyTrash},
	{"export", 6, (*team).export},
	{"restore", 1, (*team).restore},
}

// TestEveryPathAgreesOnWhatBelongsToAnImage runs the seeds from 1, or only the one in the variable SEED.
func TestEveryPathAgreesOnWhatBelongsToAnImage(t *testing.T) {
	first, last := 1, tier.Pick(1, 5)
	if tier.IsLong() {
		last = 100
	}
	if seed, err := strconv.Atoi(os.Getenv("SEED")); err == nil {
		first, last = seed, seed
	}

	var mu sync.Mutex
	counts := make(map[string]int)

	for seed := first; seed <= last; seed++ {
		bubble.Run(t, fmt.Sprint("seed=", seed), func(t *testing.T) {
			team := newTeam(t, seed)
			team.run()

			mu.Lock()
			defer mu.Unlock()
			for name, count := range team.counts {
				counts[name] += count
			}
		})
	}

	if first < last {
		t.Cleanup(func() { checkCoverage(t, counts) })
	}
}

func checkCoverage(t *testing.T, counts map[string]int) {
	t.Logf("the seeds reached %v", counts)

	wanted := slices.Clone(situations)
	for _, s := range steps {
		wanted = append(wanted, s.name)
	}
	for _, name := range wanted {
		if counts[name] == 0 && !t.Failed() {
			t.Errorf("no seed reached %q, want at least one", name)
		}
	}
}

// These situations are the ones in which the paths could disagree, so a run has to reach them all.
const (
	keptForPlatform  = "an untagged build is kept for a platform"
	buildCollected   = "a build is collected"
	siblingDismissed = "only another build of the platform has a VEX statement"
	indexAdded       = "an export adds a signed index"
)

var situations = []string{keptForPlatform, buildCollected, siblingDismissed, indexAdded}

// team builds one service in the registry at home, and exports its releases to an offline site.
type team struct {
	*testing.T
	home, site *pipeline
	random     *rand.Rand
	counts     map[string]int

	platforms []*subject
	builds    []*subject
	// deployed holds the images that a cluster pulls by digest every day.
	deployed []*subject

	serial     int
	lastBundle string
	// lastChanges lists the images in the latest bundle that had any.
	lastChanges []transfer.Image
}

// subject is the test's model of a platform or a build.
type subject struct {
	image.Blob
	// attached says what has been attached to this very manifest.
	attached properties

	// These fields are set only for a build.
	platform        *subject
	attestation     digest.Digest
	isDeletedByHand bool
}

func newTeam(t *testing.T, seed int) *team {
	key := cosign.NewKey()
	tm := &team{
		T:      t,
		home:   newRegistry(t, key),
		site:   newRegistry(t, key),
		random: rand.New(rand.NewPCG(uint64(seed), 0)),
		counts: make(map[string]int),
	}

	policy := client.Policy{Pattern: "**", Undo: "30h", KeepUntagged: "1h", Signers: []string{"release"}}
	tm.site.setPolicy(policy)

	policy.KeepLast = 2
	policy.KeepTags = []string{"v*"}
	policy.SignedTags = []string{"v*"}
	policy.ScannedTags = []string{gatedTag}
	policy.FailOn = "high"
	tm.home.setPolicy(policy)
	tm.home.Grant("anonymous", "pull:**")
	return tm
}

func (t *team) run() {
	var weighted []step
	for _, s := range steps {
		weighted = append(weighted, slices.Repeat([]step{s}, s.weight)...)
	}

	t.changeSource()
	for done := 0; done < stepsPerSeed && !t.Failed(); {
		s := weighted[t.random.IntN(len(weighted))]
		if !s.run(t) {
			continue
		}

		done++
		t.counts[s.name]++
		t.Logf("step %d: %s", done, s.name)

		t.checkAllPaths()
		time.Sleep(time.Second)
	}
}

func (t *team) newName(prefix string) string {
	t.serial++
	return fmt.Sprint(prefix, t.serial)
}

// pick returns one of the last few candidates that are stored, or nil if there are none.
func (t *team) pick(candidates []*subject) *subject {
	stored := t.home.stored(candidates)
	if len(stored) == 0 {
		return nil
	}
	return stored[len(stored)-1-t.random.IntN(min(len(stored), 4))]
}

// pickImage usually returns a build, and otherwise a platform.
func (t *team) pickImage() *subject {
	if t.random.IntN(10) == 0 {
		return t.pick(t.platforms)
	}
	return t.pick(t.builds)
}

func (t *team) changeSource() bool {
	t.home.source = buildkit.NewSource()
	t.platforms = append(t.platforms, &subject{Blob: t.home.source.Platform})
	return t.rebuild()
}

// rebuild pushes a cached build, under a new tag or under one that moves.
func (t *team) rebuild() bool {
	tag := t.newName("build-")
	if t.random.IntN(3) == 0 {
		tag = "main"
	}

	platform := t.platforms[len(t.platforms)-1]
	if !t.home.has(platform.Digest) {
		platform.attached = properties{}
	}

	built := t.home.source.Build(t.home.nextForm())
	t.home.PushExport(appRepo, tag, built, t.home.As("ci"))
	t.home.builds++
	t.builds = append(t.builds, &subject{Blob: built.Root, platform: platform, attestation: built.Children[1].Digest})

	t.home.scan(criticalReport)
	return true
}

func (t *team) signAny() bool { return t.sign(t.pickImage()) }

func (t *team) rebuildAndSign() bool { return t.rebuild() && t.sign(t.builds[len(t.builds)-1]) }

func (t *team) sign(s *subject) bool {
	if s == nil {
		return false
	}

	sign := t.home.key.Sign
	if t.random.IntN(2) == 0 {
		sign = t.home.key.SignWithTag
	}

	t.home.PushArtifact(appRepo, sign(s.Digest), t.home.As("ci"))
	s.attached.signed = true
	return true
}

func (t *team) dismiss() bool {
	s := t.attach("application/openvex+json", vexStatement)
	if s != nil {
		s.attached.dismissed = true
	}
	return s != nil
}

func (t *team) describe() bool {
	s := t.attach("application/spdx+json", sbom)
	if s != nil {
		s.attached.described = true
	}
	return s != nil
}

// attach attaches a document to a random image, and returns that image, or nil if there is none.
func (t *team) attach(mediaType, content string) *subject {
	s := t.pickImage()
	if s != nil {
		t.home.PushFile(appRepo, apitest.File{Type: mediaType, Content: []byte(content), Subject: s.Digest, User: "root"})
	}
	return s
}

func (t *team) releaseIndex() bool    { return t.release(t.pick(t.builds)) }
func (t *team) releasePlatform() bool { return t.release(t.pick(t.platforms)) }

// release gives an image a tag that needs a signature.
func (t *team) release(s *subject) bool {
	if s == nil {
		return false
	}

	path := "/v2/" + appRepo + "/manifests/" + t.newName("v")
	response := t.home.Do("PUT", path, s.Body, t.home.As("ci"), "Content-Type: "+s.MediaType)

	isAccepted := response.StatusCode == 201
	if want := t.expected(s).signed; isAccepted != want {
		t.Errorf("releasing %s = %d %s, want it to be accepted = %t", s.Digest, response.StatusCode, response.Content, want)
	}
	if isAccepted {
		s.isDeletedByHand = false
	}
	return isAccepted
}

// releaseFromBranch releases the platform of a new build, and then deletes that build's tag.
func (t *team) releaseFromBranch() bool {
	t.changeSource()

	build := t.builds[len(t.builds)-1]
	t.sign(build)
	t.release(build.platform)

	for tag, d := range t.home.tags(appRepo) {
		if d == build.Digest {
			t.deleteByHand(tag)
		}
	}
	return true
}

// deploy begins to pull the platform of a new build by digest, in place of the older of two such images. The team
// then goes on with other source code.
func (t *team) deploy() bool {
	t.changeSource()

	build := t.builds[len(t.builds)-1]
	t.sign(build)
	t.deployed = append(t.deployed[max(len(t.deployed)-1, 0):], build.platform)

	return t.changeSource()
}

func (t *team) deleteTag() bool {
	names := slices.Sorted(maps.Keys(t.home.tags(appRepo)))
	if len(names) == 0 {
		return false
	}

	t.deleteByHand(names[t.random.IntN(len(names))])
	return true
}

func (t *team) deleteByHand(tag string) {
	d := t.home.tags(appRepo)[tag]
	t.untag(tag)
	t.subjectOf(d).isDeletedByHand = !slices.Contains(slices.Collect(maps.Values(t.home.tags(appRepo))), d)
}

func (t *team) untag(tag string) {
	t.home.Want(t.home.Do("DELETE", "/v2/"+appRepo+"/manifests/"+tag, nil, t.home.As("root")), 202, "")
}

// deleteBuild deletes an index by its digest, together with the releases for which the preview has warned.
func (t *team) deleteBuild() bool {
	s := t.pick(t.builds)
	if s == nil {
		return false
	}

	request := client.PreviewRequest{Repository: appRepo, Digests: s.Digest.String()}
	preview := call(t.home, client.PreviewChange, request)

	t.untag(s.Digest.String())
	s.isDeletedByHand = true

	var unsigned []string
	for tag, d := range t.home.tags(appRepo) {
		if d == s.platform.Digest && !t.expected(s.platform).signed {
			unsigned = append(unsigned, tag)
			t.untag(tag)
		}
	}

	slices.Sort(unsigned)
	if !slices.Equal(preview.LosingSignature, unsigned) {
		t.Errorf("the preview says that %v would lose a signature, want %v", preview.LosingSignature, unsigned)
	}
	return true
}

// passDays lets retention and garbage collection run at both sites.
func (t *team) passDays() bool {
	t.deployed = slices.DeleteFunc(t.deployed, func(s *subject) bool {
		return !t.home.has(s.Digest) || !t.expected(s).signed
	})

	for range 1 + t.random.IntN(4) {
		for _, s := range t.deployed {
			t.home.download("manifests/"+s.Digest.String(), s.Blob)
		}
		t.home.Must(nil, t.home.node.Images.Leases.ReportPulls(t.Context()))

		t.checkCleanup(t.deployed, func() { passNight(t.home, t.site) })
	}

	t.home.scan(criticalReport)
	return true
}

func (t *team) collectNow() bool {
	t.checkCleanup(nil, func() { call(t.home, client.Collect, client.CollectRequest{}) })
	return true
}

// emptyTrash must remove each build together with its provenance.
func (t *team) emptyTrash() bool {
	before := t.home.stored(t.builds)
	t.checkCleanup(nil, func() { call(t.home, client.Collect, client.CollectRequest{Trash: true}) })

	for _, build := range before {
		if build.isDeletedByHand && !t.home.has(build.Digest) && t.home.has(build.attestation) {
			t.Errorf("the provenance of the build %s has outlived the trash, want it removed", build.Digest)
		}
	}
	return true
}

// export takes the releases to the offline site in an incremental bundle.
func (t *team) export() bool {
	releases := t.home.tags(appRepo)
	maps.DeleteFunc(releases, func(tag string, _ digest.Digest) bool { return !strings.HasPrefix(tag, "v") })
	if len(releases) == 0 {
		return false
	}

	file := filepath.Join(t.TempDir(), t.newName("bundle-")+".tar")
	options := transfer.ExportOptions{Patterns: []string{appRepo + ":v*"}, Since: t.lastBundle}
	exported, err := transfer.Export(t.Context(), t.home.clientOf("root"), file, options)
	t.wantComplete("export", exported.Omissions, err)
	t.lastBundle = file

	source, err := transfer.Open(t.Context(), file, transfer.OpenOptions{})
	t.home.Must(source, err)
	defer func() { t.home.Must(nil, source.Close()) }()

	before := t.site.buildsAmong(t.builds)
	importOptions := transfer.ImportOptions{AnyOrder: t.hasSiteCollectedLastChanges()}
	imported, err := transfer.Import(t.Context(), source, t.site.clientOf("root"), importOptions)
	t.wantComplete("import", imported.Omissions, err)

	changes, err := source.Images(t.Context(), appRepo)
	t.home.Must(changes, err)
	if len(changes) > 0 {
		t.lastChanges = changes
	}

	arrived := slices.DeleteFunc(t.site.buildsAmong(t.builds), func(s *subject) bool { return slices.Contains(before, s) })
	t.checkTravelers(arrived, releases, exported.Notes)
	t.checkSite(releases, exported.Notes)
	return true
}

// hasSiteCollectedLastChanges reports whether the previous bundle brought only attestations, which the offline site has
// removed since. The next import then needs --any-order, as docs/reference/imports.md says.
func (t *team) hasSiteCollectedLastChanges() bool {
	for _, change := range t.lastChanges {
		isAttestation := slices.ContainsFunc(t.builds, func(s *subject) bool { return s.attestation == change.Digest })
		if !isAttestation || t.site.has(change.Digest) {
			return false
		}
	}
	return len(t.lastChanges) > 0
}

// restore restores the repository from a backup under another name, to which the same policy applies.
func (t *team) restore() bool {
	if len(t.home.tags(appRepo)) == 0 {
		return false
	}

	target, err := backup.Open(t.TempDir(), backup.Options{})
	t.home.Must(target, err)

	root := t.home.clientOf("root")
	ignoreProgress := func(int64, int64) {}
	point, err := target.Run(t.Context(), root, ignoreProgress)
	t.home.Must(point, err)

	name := t.newName("team/restored-")
	restored, err := target.RestoreRepositories(t.Context(), point, appRepo, name, root, ignoreProgress)
	t.wantComplete("restore", restored.Omissions, err)

	tags := t.home.tags(appRepo)
	if got := t.home.tags(oci.Repo(name)); !maps.Equal(got, tags) {
		t.Errorf("the restored tags = %v, want %v", got, tags)
	}

	for tag, d := range tags {
		if got, want := t.home.observe(name, d), t.expected(t.subjectOf(d)); got != want {
			t.Errorf("after a restore, %s has %+v, want %+v", tag, got, want)
		}
	}

	call(t.home, client.DeleteRepository, client.RepositoryName{Repository: name})
	return true
}

func (t *team) wantComplete(what string, omissions transfer.Omissions, err error) {
	if err != nil || omissions.Failed > 0 {
		t.Fatalf("the %s failed with %v and %+v, want success", what, err, omissions.Failures)
	}
}

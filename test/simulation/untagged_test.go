package simulation

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/internal/model"
)

// The model of the keep-untagged rule follows docs/concepts/garbage-collection.md, and shares no code with Pier. All
// its times are cluster hours. A period of n hours ends at the beginning of the hour n+1 after its event.

const (
	forever = math.MaxInt32
	// onlyUndo is the shortest rule.
	onlyUndo = 1
	// pullHours is how long a pull protects an image, and leaseHours how long other leases and a change of the rule do.
	pullHours  = 48
	leaseHours = 24
	// cleanupLag is how many hours the cleanup may take to notice that something has expired.
	cleanupLag = 3
)

// span says that an event has happened between two hours, inclusively.
type span struct{ from, to int }

// modelImage is an image of an untaggedModel.
type modelImage struct {
	image
	tags      map[string]bool
	isCache   bool
	isCovered bool // whether the rule applies, once the image has no tags
	untagged  span
	pulled    *span
	// parts are the platforms and the signature, which stay and go with the image.
	parts []digest.Digest
}

// untaggedModel predicts which images a repository with a brief undo period has.
type untaggedModel struct {
	*simulation
	name   string
	images []*modelImage
	rule   int
	// changed is the last hour in which the rule was changed, or the repository restored.
	changed int
	// leftovers are the parts of the images that are gone.
	leftovers []digest.Digest
}

// keepUntaggedImages replaces, deletes and pulls images while time passes and the rule changes. No image may go that
// the model keeps, and every other one has to go.
func keepUntaggedImages(s *simulation) bool {
	s.heal()
	if s.trash.inDoubt {
		return false
	}

	m := &untaggedModel{simulation: s, name: s.newName("brief/kept"), rule: forever}

	// This tag keeps the repository from disappearing.
	s.pushUntracked(m.name, "anchor")

	actions := []func(){
		m.pushToTag, m.pushToTag, m.pushToTag, m.pushByDigest, m.addTag, m.deleteTag, m.pullImage, m.pullHalfway,
		m.changeRule, m.changeRule, m.wait, m.wait, m.collectNow, m.disturb, m.pushAgain,
	}
	for range 14 {
		pick(s, actions)()
		m.check()
	}

	m.finish()
	return true
}

func (m *untaggedModel) now() int { return int(m.clusterHour()) }

// during returns the hours in which an action has run.
func (m *untaggedModel) during(action func()) span {
	from := m.now()
	action()
	return span{from, m.now()}
}

func (m *untaggedModel) anyTag() string { return pick(m.simulation, []string{"a", "b"}) }

func (m *untaggedModel) pushToTag() {
	tag := m.anyTag()
	img := m.newImage(tag)

	when := m.during(func() { m.mustPush(img.image) })
	m.tags.forget(nameOf(img.image))

	m.loseTag(tag, when, true)
	img.tags[tag] = true
	m.add(img)
}

func (m *untaggedModel) pushByDigest() {
	img := m.newImage("")
	img.Tag = img.Digest.String()

	img.untagged = m.during(func() { m.must("push by digest", m.anyNode().patient.Push(img.image)) })
	img.isCovered = !img.isCache
	m.add(img)
}

func (m *untaggedModel) newImage(tag string) *modelImage {
	img := &modelImage{image: m.anyImage(m.name, tag), tags: map[string]bool{}, isCache: m.oneIn(5)}
	if img.isCache {
		img.image = newBuildCache(m.name, tag)
	}
	return img
}

func (m *untaggedModel) add(img *modelImage) {
	signature := m.hub.key.Sign(img.Digest)
	m.attach(m.anyNode(), m.name, signature)

	img.parts = append(slices.Collect(maps.Keys(img.Platforms)), signature.Digest())
	m.images = append(m.images, img)
}

// loseTag takes a tag from the image that has it. The loss of an image's last tag decides whether the rule applies.
func (m *untaggedModel) loseTag(tag string, when span, isReplaced bool) {
	for _, img := range m.images {
		if img.tags[tag] {
			delete(img.tags, tag)
			img.untagged = when
			img.isCovered = isReplaced && !img.isCache
		}
	}
}

// safeImages returns the images that can't expire within the next few hours.
func (m *untaggedModel) safeImages() []*modelImage {
	soon := m.now() + 2
	return filter(m.images, func(img *modelImage) bool { return m.earliestRemoval(img) > soon })
}

// addTag gives an image another tag, or rolls a tag back to it.
func (m *untaggedModel) addTag() {
	candidates := m.safeImages()
	if len(candidates) == 0 {
		return
	}

	img, tag := pick(m.simulation, candidates), m.anyTag()
	request := client.SetTagsRequest{Repository: m.name, Digest: img.Digest.String(), Tags: []string{tag}, Replace: true}

	when := m.during(func() { mustCall(m.simulation, client.SetTags, request) })
	m.loseTag(tag, when, true)
	img.tags[tag] = true
}

func (m *untaggedModel) deleteTag() {
	tag := m.anyTag()
	if !slices.ContainsFunc(m.images, func(img *modelImage) bool { return img.tags[tag] }) {
		return
	}

	request := client.DeleteRequest{Repository: m.name, Tags: []client.TagAt{{Tag: tag}}}
	m.loseTag(tag, m.during(func() { mustCall(m.simulation, client.DeleteImages, request) }), false)
}

// pushAgain pushes an image by its digest as crane does, which skips the push if the manifest exists. Either way, the
// rule must cover the image afterwards. Half of the time, the image has just lost its tag.
func (m *untaggedModel) pushAgain() {
	if m.oneIn(2) {
		m.deleteTag()
	}

	candidates := filter(m.safeImages(), func(img *modelImage) bool { return len(img.tags) == 0 && !img.isCache })
	if len(candidates) == 0 {
		return
	}

	img := pick(m.simulation, candidates)
	byDigest := img.image
	byDigest.Tag = img.Digest.String()

	when := m.during(func() {
		via := m.anyNode().patient
		response, _, err := via.Do(http.MethodHead, "/v2/"+m.name+"/manifests/"+byDigest.Tag, nil,
			model.HeaderPushing, "true")
		m.must("ask whether a manifest exists", err)

		if response.StatusCode != http.StatusOK {
			m.must("push by digest again", via.Push(byDigest))
		} else if !img.isCovered {
			m.failf("a pusher was told that %s exists, although it is due for removal", m.describe(img))
		}
		m.sleep(12 * minute) // The request also counts as a pull, and nodes report their pulls every ten minutes.
	})

	img.isCovered = true
	img.pulled = &when
}

func (m *untaggedModel) pullImage() {
	candidates := m.safeImages()
	if len(candidates) == 0 {
		return
	}
	m.pullByDigest(pick(m.simulation, candidates))
}

// pullHalfway pulls an untagged image halfway through a short rule, and collects garbage when only that pull still
// keeps the image. The other actions hardly ever fall into this order by chance.
func (m *untaggedModel) pullHalfway() {
	const rule = 10

	m.setRule(rule)
	m.pushByDigest()
	img := m.images[len(m.images)-1]

	m.skipHours(rule/2 + 1)
	m.check()
	if !slices.Contains(m.safeImages(), img) {
		return // The rule doesn't cover a build cache.
	}
	m.pullByDigest(img)

	m.skipHours(rule/2 + 1)
	m.check()
	m.collectNow()
	m.recordCoverage(pullExtendsRule)
}

func (m *untaggedModel) pullByDigest(img *modelImage) {
	when := m.during(func() {
		m.must("pull a kept image", m.anyNode().patient.PullDigests(img.image))
		m.sleep(12 * minute) // Nodes report their pulls every ten minutes.
	})
	img.pulled = &when
}

func (m *untaggedModel) changeRule() {
	m.setRule(pick(m.simulation, []int{onlyUndo, 10, 40, 70, forever}))
}

func (m *untaggedModel) setRule(hours int) {
	policy := client.Policy{Pattern: m.name, KeepUntagged: fmt.Sprint(hours, "h")}
	if hours == forever {
		policy.KeepUntagged = "forever"
	}
	mustCall(m.simulation, client.SetPolicy, policy)

	// The old rule may have removed an image just before the change.
	m.dropRemoved()
	m.rule = hours
	m.changed = m.now()
}

func (m *untaggedModel) wait() { m.skipHours(pick(m.simulation, []uint32{2, 5, 12, 30})) }

// collectNow skips the undo period, and must remove exactly the untagged images whose rule is over.
func (m *untaggedModel) collectNow() {
	when := m.during(func() {
		err := call(m.simulation, m.anyNode(), client.Collect, client.CollectRequest{Repository: m.name})

		// After its sweeps, the node waits longer for the bucket than this client does.
		if m.bucket == nil || !errors.Is(err, context.DeadlineExceeded) {
			m.must("collect garbage", err)
		}
	})

	for _, img := range slices.Clone(m.images) {
		used := img.lastUse()
		hasRule := img.isCovered && m.rule > onlyUndo

		switch isStored := m.has(img.Digest); {
		case len(img.tags) > 0 || (hasRule && when.to <= used.from+m.rule):
		case isStored && (!hasRule || when.from > used.to+m.rule):
			m.failf("an immediate collection has left %s, want it removed", m.describe(img))
		case !isStored:
			m.drop(img)
		}
	}
}

// disturb changes the leader, or restores the repository or the whole cluster.
func (m *untaggedModel) disturb() {
	switch m.random.IntN(4) {
	case 0:
		mustCall(m.simulation, client.DeleteRepository, client.RepositoryName{Repository: m.name})
		mustCall(m.simulation, client.RestoreRepository, client.RepositoryRequest{Repository: m.name})
		m.changed = m.now()
	case 1:
		if m.bucket == nil {
			backUpAndRestore(m.simulation)
		}
	default:
		transferLeadership(m.simulation)
	}
	m.heal()
}

func (img *modelImage) lastUse() span {
	if img.pulled == nil {
		return img.untagged
	}
	return span{max(img.untagged.from, img.pulled.from), max(img.untagged.to, img.pulled.to)}
}

// earliestRemoval returns the first hour in which the current rule lets an image go.
func (m *untaggedModel) earliestRemoval(img *modelImage) int {
	if len(img.tags) > 0 {
		return forever
	}

	hour := img.untagged.from + briefUndo
	if img.pulled != nil {
		hour = max(hour, img.pulled.from+pullHours)
	}
	if img.isCovered {
		hour = max(hour, img.lastUse().from+m.rule)
	}
	return hour + 1
}

// latestRemoval returns the hour by which an image has to be gone.
func (m *untaggedModel) latestRemoval(img *modelImage) int {
	if len(img.tags) > 0 {
		return forever
	}

	hour := max(img.untagged.to, m.changed) + leaseHours
	if img.pulled != nil {
		hour = max(hour, img.pulled.to+pullHours)
	}
	if img.isCovered {
		hour = max(hour, img.lastUse().to+m.rule)
	}
	return hour + cleanupLag
}

func (m *untaggedModel) has(d digest.Digest) bool { return m.isStored(image{Repo: m.name, Digest: d}) }

func (m *untaggedModel) describe(img *modelImage) string {
	return fmt.Sprintf("%s@%.15s (covered: %t, untagged in %v, last used in %v; rule: %d hours; now: %d)",
		m.name, img.Digest, img.isCovered, img.untagged, img.lastUse(), m.rule, m.now())
}

func (m *untaggedModel) drop(img *modelImage) {
	m.images = slices.DeleteFunc(m.images, func(other *modelImage) bool { return other == img })
	m.leftovers = append(m.leftovers, img.parts...)
}

// dropRemoved forgets the images that are gone, and fails if the model keeps one of them or of their parts.
func (m *untaggedModel) dropRemoved() {
	for _, img := range slices.Clone(m.images) {
		lacksPart := slices.ContainsFunc(img.parts, func(d digest.Digest) bool { return !m.has(d) })

		switch isStored := m.has(img.Digest); {
		case isStored && lacksPart:
			m.failf("%s has lost a platform or its signature, want them kept with the image", m.describe(img))
		case isStored:
			continue
		case m.now() < m.earliestRemoval(img):
			m.failf("%s is gone, want it kept until hour %d", m.describe(img), m.earliestRemoval(img))
		case img.isCovered && m.rule > onlyUndo:
			m.recordCoverage(ruleExpires)
		}
		m.drop(img)
	}
}

func (m *untaggedModel) check() {
	now := m.now()
	m.dropRemoved()

	for _, img := range m.images {
		if now > m.latestRemoval(img) {
			m.failf("%s is still stored, want it removed by hour %d", m.describe(img), m.latestRemoval(img))
		}
	}
}

// finish lets everything expire that can. The rest must be complete, and one such image stays promised for the run.
func (m *untaggedModel) finish() {
	last := m.now()
	for _, img := range m.images {
		if hour := m.latestRemoval(img); hour < forever {
			last = max(last, hour)
		}
	}

	for m.now() <= last {
		m.skipHours(6)
		m.check()
	}

	m.skipHours(leaseHours + 2*cleanupLag)
	for _, d := range m.leftovers {
		if m.has(d) {
			m.failf("the platform or signature %s@%.15s has outlived its image, want it removed", m.name, d)
		}
	}

	for _, img := range m.images {
		m.must("pull an image that the model keeps", m.anyNode().patient.PullDigests(img.image))
	}

	kept := filter(m.images, func(img *modelImage) bool { return len(img.tags) == 0 })
	if len(kept) > 0 {
		m.keptImages = []image{kept[0].image}
		m.recordCoverage(keptForever)
	}
}

// checkKeptImages checks that no other operation has removed an image that the rule keeps forever.
func (s *simulation) checkKeptImages() {
	for _, img := range s.keptImages {
		if !s.isStored(img) {
			s.failf("the untagged image %s@%.15s is gone, want it kept forever", img.Repo, img.Digest)
		}
	}
}

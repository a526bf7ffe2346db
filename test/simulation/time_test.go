package simulation

import (
	"fmt"
	"net/http"
	"path/filepath"
	"time"

	"pier/api/client"
	"pier/internal/oci"
	"pier/test/kit/harness"
)

const (
	// hour is the length of a cluster hour. Even an idle cluster costs CPU time, so a real hour would be too expensive.
	hour   = 6 * time.Second
	minute = hour / 60

	// briefUndo is the undo period of the repositories under brief/, in hours.
	briefUndo = 2
	// oldAge is the age in hours at which some simulation runs start their cluster. It exceeds the default undo period.
	oldAge = 15 * 24
)

// clusterHour returns the leader's cluster hour.
func (s *simulation) clusterHour() uint32 {
	current, err := s.leader().State().Hour()
	s.must("read the cluster hour", err)
	return current
}

// skipHours ages a healthy cluster in an instant, and returns at the beginning of an hour. Leases expire meanwhile, but
// the leader does none of its other hourly work, such as retention.
func (s *simulation) skipHours(count uint32) { s.skipTo(s.clusterHour() + count) }

func (s *simulation) skipTo(target uint32) {
	s.notef("the cluster skips to hour %d", target)

	for next := s.clusterHour() + 1; next <= target; next = s.clusterHour() + 1 {
		s.skippedHours++
		s.must("start the next hour", s.leader().BeginHour(s.t.Context(), next))
	}
}

// checkClock checks that the cluster hour doesn't run fast, which would shorten every lease.
func (s *simulation) checkClock() {
	current := int(s.clusterHour())
	passed := s.skippedHours + int(time.Since(s.began)/(hour-minute))
	if current > passed {
		s.failf("the cluster is in hour %d after only %d hours", current, passed)
	}
}

// isStored reports whether the leader has an image's manifest. Unlike a pull, it renews no lease.
func (s *simulation) isStored(img image) bool {
	return errorOf(s.leader().State().StatManifest(oci.Repo(img.Repo), img.Digest)) == nil
}

// undoAtLastMinute deletes or replaces an image, and brings it back just before its undo period ends.
func undoAtLastMinute(s *simulation) bool {
	img := s.anyImage(s.newName("brief/app"), "latest")
	if s.trash.inDoubt || s.push(s.anyNode(), img) != nil {
		return false
	}

	deadline := time.Now().Add(briefUndo*hour - 2*minute)
	undo, err := s.discard(img)
	if err != nil {
		return false
	}

	if s.oneIn(2) {
		transferLeadership(s)
	}
	s.sleep(time.Until(deadline) - 3*minute)

	acknowledge := s.tags.begin(img)
	err = undo()
	if isRefusal(err) && time.Now().Before(deadline) {
		s.failf("%s can't be restored within its undo period: %v", nameOf(img), err)
	}
	if err != nil {
		return false
	}

	acknowledge()
	return true
}

// discard takes a tag away from its image in one of the ways that can be undone.
func (s *simulation) discard(img image) (undo func() error, err error) {
	undo = func() error { return s.setTag(img) }

	switch s.random.IntN(4) {
	case 0:
		return undo, s.push(s.anyNode(), newImage(img.Repo, img.Tag))

	case 1:
		s.tags.begin(deleted(img))
		request := client.DeleteRequest{Repository: img.Repo, Digest: img.Digest.String()}
		return undo, call(s, s.anyNode(), client.DeleteImages, request)

	case 2:
		s.tags.begin(deleted(img))
		request := client.RepositoryRequest{Repository: img.Repo}
		undo = func() error { return call(s, s.anyNode(), client.RestoreRepository, request) }
		return undo, call(s, s.anyNode(), client.DeleteRepository, client.RepositoryName{Repository: request.Repository})

	default:
		return undo, s.untag(img)
	}
}

// useAtLastMinute lets tags under --keep-used and untagged images expire. The hourly cleanup must remove the unused
// ones, but keep those that are reported as running, or that a client has pulled or pushed minutes earlier.
func useAtLastMinute(s *simulation) bool {
	s.skipHours(1)
	began := s.clusterHour()

	tagged, untagged := s.newName("brief/used/app"), s.newName("brief/app")
	var unused, pulled, running []image
	for _, repo := range []string{tagged, untagged} {
		unused = append(unused, s.pushUntracked(repo, "unused"))
		pulled = append(pulled, s.pushUntracked(repo, "pulled"))
		running = append(running, s.pushUntracked(repo, "running"))
	}

	references := []string{nameOf(running[0]), untagged + "@" + running[1].Digest.String()}
	mustCall(s, client.SetInUse, client.InUseRequest{Name: "production", Images: references})
	defer mustCall(s, client.RemoveInUse, client.NameRequest{Name: "production"})

	tags := []client.TagAt{{Tag: "unused"}, {Tag: "pulled"}, {Tag: "running"}}
	mustCall(s, client.DeleteImages, client.DeleteRequest{Repository: untagged, Tags: tags})
	if s.clusterHour() != began {
		return false
	}

	lastHour := began + briefUndo
	s.skipTo(lastHour)
	s.sleep(hour - 3*minute)

	guest := s.anyNode().registry.As(s.guest.credentials)
	s.must("pull a tag before it expires", errorOf(get(guest, tagPath(pulled[0]))))
	s.must("pull an image within its undo period", errorOf(get(guest, digestPath(pulled[1]))))
	fresh := s.pushUntracked(tagged, "fresh")

	s.await(retryTimeout, "the cluster hour doesn't advance", func() bool { return s.clusterHour() > lastHour })
	s.sleep(5 * minute)
	for _, img := range []image{fresh, pulled[0], running[0]} {
		s.must("pull a tag that was used within the hour", guest.Pull(img))
	}
	for _, img := range []image{pulled[1], running[1]} {
		s.must("pull an untagged image that was used within the hour", guest.PullDigests(img))
	}

	s.await(retryTimeout, "an image outlives its undo period", func() bool { return !s.isStored(unused[1]) })
	s.await(retryTimeout, "an unused tag doesn't expire", func() bool {
		return errorOf(s.leader().State().ResolveTag(oci.Repo(tagged), "unused")) != nil
	})
	return true
}

// releasePlatform tags only the platform of a signed build, and lets the undo period of that build end under another
// leader. Pier must remove an unsigned build of the same platform, but keep the release signed.
func releasePlatform(s *simulation) bool {
	via, repo := s.anyNode(), s.newName("brief/released")
	policy := client.Policy{Pattern: repo, Undo: fmt.Sprint(briefUndo, "h"), Signers: []string{"vendor"}}
	mustCall(s, client.SetPolicy, policy)

	s.skipHours(1)
	began := s.clusterHour()

	release := newImage(repo, "release")
	signed, _ := harness.NewAttestedImage("signed", s.oneIn(2), release)
	unsigned, _ := harness.NewAttestedImage("unsigned", s.oneIn(2), release)
	for _, img := range []image{signed, unsigned, release} {
		s.must("push a build", via.patient.Push(img))
	}
	s.attach(via, repo, s.hub.key.Sign(signed.Digest))

	tags := []client.TagAt{{Tag: signed.Tag}, {Tag: unsigned.Tag}}
	mustCall(s, client.DeleteImages, client.DeleteRequest{Repository: repo, Tags: tags})
	if s.clusterHour() != began {
		return false
	}

	s.skipTo(began + briefUndo)
	transferLeadership(s)

	s.await(3*hour+retryTimeout, "an unsigned build outlives its undo period",
		func() bool { return !s.isStored(unsigned) })
	s.requireGuestPulls(release, "a release has lost the signature of its build")
	return true
}

// pushUntracked pushes an image that the other checks leave alone, because their pulls would keep it from expiring.
func (s *simulation) pushUntracked(repo, tag string) image {
	img := s.mustPush(s.anyImage(repo, tag))
	s.tags.forget(nameOf(img))
	return img
}

func (s *simulation) uploadBlobs(via *node, img image) {
	for d, blob := range img.Blobs {
		s.must("upload a blob", via.patient.PushBlob(img.Repo, d, blob))
	}
}

// pushForHours sends manifests almost twelve hours after their blobs were uploaded or found to exist. Garbage
// collection must keep those blobs, while it removes the files of an abandoned push.
func pushForHours(s *simulation) bool {
	via, repo := s.anyNode(), s.newName("brief/slow")
	abandoned, found, repeated := newImage(repo, "abandoned"), newImage(repo, "found"), newImage(repo, "repeated")
	for _, img := range []image{abandoned, found, repeated} {
		s.uploadBlobs(via, img)
	}

	// Push a signed multi-platform image. Its platform manifests and signature must survive after their upload leases
	// expire.
	tagged := s.mustPush(harness.NewMultiPlatformImage(repo, "tagged", smallLayer))
	signature := s.hub.key.Sign(tagged.Digest)
	s.attach(via, repo, signature)

	// Move an image to the trash. Its layers must survive after their upload leases expire.
	trashed := s.pushUntracked(s.newName("team/trashed"), "latest")
	mustCall(s, client.DeleteImages, client.DeleteRequest{Repository: trashed.Repo, Digest: trashed.Digest.String()})

	s.skipHours(18)
	deadline := s.clusterHour() + 12
	s.heal()

	for d := range found.Blobs {
		_, _, err := via.registry.Want(http.StatusOK, http.MethodHead, "/v2/"+repo+"/blobs/"+d.String(), nil)
		s.must("find a blob within a day of its upload", err)
	}
	s.uploadBlobs(via, repeated)
	uploaded := s.anyImage(repo, "uploaded")
	s.uploadBlobs(via, uploaded)

	s.skipTo(deadline - 2)
	s.sleep(hour)
	for _, img := range []image{found, repeated, uploaded} {
		s.must("finish a push within twelve hours", s.pushWith(via, img, via.patient.PushManifests))
	}

	if !s.trash.inDoubt {
		s.must("restore an image that was deleted a day ago", s.setTag(trashed))
		s.must("pull the restored image", via.patient.Pull(trashed))
	}

	s.must("pull an image that is a day old", via.patient.Pull(tagged))
	if !s.isStored(image{Repo: repo, Digest: signature.Digest()}) {
		s.failf("the signature of %s has expired before its image, want it kept as long as the image", nameOf(tagged))
	}

	s.await(retryTimeout, "the files of an abandoned push stay", func() bool {
		return len(holders(abandoned, s.nodes)) == 0
	})
	return true
}

// reviveGarbage uploads an expired blob again while a node is cut off. That node considers its replica garbage and
// moves it aside, but must move it back, whether or not the partition ends in time for it to get the latest state.
func reviveGarbage(s *simulation) bool {
	withQuorum := s.reviveBlob(0)
	withoutQuorum := s.reviveBlob(hour)
	return withQuorum && withoutQuorum
}

// reviveBlob is one round of reviveGarbage, in which the partition lasts for the given time after the file was hidden.
// It reports whether the file was seen hidden.
func (s *simulation) reviveBlob(partition time.Duration) bool {
	x, via := s.anyFollower(), s.leader()
	if !s.toleratesFailure() {
		return false
	}

	img := newImage(s.newName("team/revived"), "latest")
	isIn := func(folder string) bool {
		files, _ := filepath.Glob(filepath.Join(x.Dir, folder, "*"+layerOf(img).Encoded()+"*"))
		return len(files) > 0
	}

	s.uploadBlobs(x, img)
	s.skipHours(26)
	s.isolate(x)
	s.uploadBlobs(via, img)

	wasHidden := s.pollUntil(2*hour, func() bool { return isIn("aside") })
	s.sleep(partition)
	if s.oneIn(3) {
		s.crash(x)
	}
	s.heal()
	if !wasHidden {
		return false
	}

	s.await(retryTimeout, "a file stays hidden", func() bool { return !isIn("aside") })
	if isIn("removed") {
		s.failf("%s has removed the file of a blob that was uploaded again, want the file kept", x)
	}
	s.recordCoverage(hiddenFileReturns)

	s.must("finish a push", s.pushWith(via, img, via.patient.PushManifests))
	return true
}

package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"pier/api/client"
	"pier/test/kit/harness"
)

// trash models the deletions that can be undone.
type trash struct {
	images  []image
	inDoubt bool // a garbage collection has failed, and may still empty the trash
}

// checkTrash restores every image in the trash, and checks that it is complete. No round lasts as long as the default
// undo period; see time_test.go for deletions that expire.
func (s *simulation) checkTrash() {
	for _, img := range s.trash.images {
		s.require(retryTimeout, "a deletion can't be undone", func() error { return s.setTag(img) })
		s.requirePulls([]image{img}, "after a deletion was undone")
	}
	s.trash.images = nil
}

// setTag points an image's tag at the image, which may be in the trash.
func (s *simulation) setTag(img image) error {
	acknowledge := s.tags.begin(img)
	if err := call(s, s.anyNode(), client.SetTags, setTagRequest(img)); err != nil {
		return err
	}

	acknowledge()
	return nil
}

func setTagRequest(img image) client.SetTagsRequest {
	return client.SetTagsRequest{Repository: img.Repo, Digest: img.Digest.String(), Tags: []string{img.Tag}, Replace: true}
}

// untag moves an image's tag to the trash.
func (s *simulation) untag(img image) error {
	end := s.tags.attempt(deleted(img))
	request := client.DeleteRequest{Repository: img.Repo, Tags: []client.TagAt{{Tag: img.Tag}}}
	err := call(s, s.anyNode(), client.DeleteImages, request)
	end(err)
	if err != nil {
		return err
	}

	s.receiver.expect(deleted(img))
	return nil
}

// pushBaseImages stores enough data that repairs take a while under slowReplication.
func (s *simulation) pushBaseImages() {
	for i := range 5 {
		s.cluster.Must(s.push(s.anyNode(), harness.NewImage("base", fmt.Sprint(i), largeLayer)))
	}
	s.cluster.Must(s.tryPush())
}

// nextImage returns a new image for one of a few tags, so that operations often conflict on the same tag.
func (s *simulation) nextImage() image {
	return s.anyImage(s.repo, pick(s, []string{"dev", "test", "prod"}))
}

// anyImage returns a new image, which may have several platforms.
func (s *simulation) anyImage(repo, tag string) image {
	if s.oneIn(4) {
		return harness.NewMultiPlatformImage(repo, tag, smallLayer)
	}
	return newImage(repo, tag)
}

// pushImage pushes through one node, and at once pulls through all nodes.
func pushImage(s *simulation) bool {
	img := s.nextImage()
	err := s.push(s.anyNode(), img)

	var clients sync.WaitGroup
	for _, x := range s.running() {
		clients.Go(func() { _ = s.pull(x, nameOf(img)) })
	}
	clients.Wait()
	return err == nil
}

// startClients starts clients that push and pull the same few tags. It returns at a random point of their work.
func (s *simulation) startClients() *sync.WaitGroup {
	var clients sync.WaitGroup
	for range 3 {
		img := s.nextImage()
		pushVia, pullVia := s.anyNode(), s.anyNode()
		delay := s.duration(50 * time.Millisecond)

		clients.Go(func() {
			s.sleep(delay)
			_ = s.push(pushVia, img)
			_ = s.pull(pullVia, nameOf(img))
		})
	}

	s.sleep(s.duration(200 * time.Millisecond))
	return &clients
}

// runConcurrentClients disturbs the cluster in the middle of several pushes and pulls.
func runConcurrentClients(s *simulation) bool {
	disturb := pick(s, []func(*simulation) bool{pushImage, transferLeadership, restartNode, crashNode, cutLink})

	clients := s.startClients()
	defer clients.Wait()
	return disturb(s)
}

// deleteTag moves a tag to the trash.
func deleteTag(s *simulation) bool {
	images := s.tags.definitelyTagged(s.repo + ":")
	if len(images) == 0 {
		return false
	}
	img := pick(s, images)
	if s.untag(img) != nil {
		return false
	}

	if !s.trash.inDoubt {
		s.trash.images = append(s.trash.images, img)
	}
	return true
}

// undoDeletion restores the oldest tag in the trash, which Pier must not refuse.
func undoDeletion(s *simulation) bool {
	if len(s.trash.images) == 0 {
		deleteTag(s)
	}
	if len(s.trash.images) == 0 {
		return false
	}
	img := s.trash.images[0]
	s.trash.images = s.trash.images[1:]

	err := s.setTag(img)
	if isRefusal(err) {
		s.failf("restoring the deleted tag %s was refused, want success: %v", nameOf(img), err)
	}
	return err == nil
}

// undoBulkDeletion deletes several tags, pushes one of them again, and restores them all with one call. The new image
// must keep its tag, and the other tags must return.
func undoBulkDeletion(s *simulation) bool {
	via, repo := s.anyNode(), s.newName("team/bulk")
	images := []image{newImage(repo, "reused"), newImage(repo, "a"), newImage(repo, "b")}

	var tags []client.TagAt
	var deletions []image
	for _, img := range images {
		if s.push(via, img) != nil {
			return false
		}
		tags = append(tags, client.TagAt{Tag: img.Tag, Digest: img.Digest.String()})
		deletions = append(deletions, deleted(img))
	}

	// Sometimes cut off the node that will restore the tags. Although it misses the deletion, it must not claim that the
	// tags aren't in the trash.
	restoreVia := s.anyNode()
	if restoreVia != via && s.oneIn(3) {
		s.cutLinksBetween([]*node{restoreVia}, without(s.nodes, restoreVia))
	}

	acknowledge := s.tags.begin(deletions...)
	if call(s, via, client.DeleteImages, client.DeleteRequest{Repository: repo, Tags: tags}) != nil {
		return false
	}
	acknowledge()

	if s.push(via, newImage(repo, "reused")) != nil || s.trash.inDoubt {
		return false
	}

	acknowledge = s.tags.begin(images[1:]...)
	result, err := query(restoreVia, client.RestoreTags, client.RestoreTagsRequest{Repository: repo, Tags: tags})
	s.notef("restore the tags of %s via %s: %+v %s", repo, restoreVia, result, outcome(err))
	if isRefusal(err) {
		s.failf("restoring the deleted tags of %s was refused, want success: %v", repo, err)
	}

	// During a fault, the nodes that have a layer may be out of reach.
	lacksLayer := func(failed client.FailedTag) bool { return strings.Contains(failed.Reason, "no reachable node") }
	if err != nil || slices.ContainsFunc(result.Failed, lacksLayer) {
		return false
	}
	acknowledge()

	isReused := func(failed client.FailedTag) bool { return failed.Tag == "reused" }
	if result.Restored != 2 || !slices.ContainsFunc(result.Failed, isReused) {
		s.failf("undoing the deletion in %s returns %+v, want two restored tags and a failure for the reused one",
			repo, result)
	}
	expectRecord(s, client.RestoreTags, client.RestoreTagsRequest{Repository: repo, Tags: tags[1:]}, false)
	return true
}

// renameRepository gives the working repository a new name.
func renameRepository(s *simulation) bool {
	return s.moveRepository(func(request client.RepositoryRequest) error {
		return call(s, s.anyNode(), client.RenameRepository, request)
	})
}

// deleteAndRestoreRepository deletes the working repository, and restores it under a new name.
func deleteAndRestoreRepository(s *simulation) bool {
	return s.moveRepository(func(request client.RepositoryRequest) error {
		err := call(s, s.anyNode(), client.DeleteRepository, client.RepositoryName{Repository: request.Repository})
		if err != nil {
			return err
		}

		err = call(s, s.anyNode(), client.RestoreRepository, request)
		if isRefusal(err) && !s.trash.inDoubt {
			s.failf("restoring the deleted repository %s was refused, want success: %v", request.Repository, err)
		}
		return err
	})
}

// moveRepository calls move to transfer all tags of the working repository to a new one, and updates the model.
func (s *simulation) moveRepository(move func(client.RepositoryRequest) error) bool {
	from, to := s.repo, s.newName("team/app")

	var values []image
	for _, name := range s.tags.names() {
		if !strings.HasPrefix(name, from+":") {
			continue
		}
		for _, img := range s.tags.possibleValues(name) {
			values = append(values, deleted(img), inRepo(to, img))
		}
	}

	acknowledge := s.tags.begin(values...)
	if move(client.RepositoryRequest{Repository: from, To: to}) != nil {
		// The move may still happen and take later pushes with it, so clients avoid both names from now on.
		s.repo = s.newName("team/app")
		s.trash.images = nil
		return false
	}
	acknowledge()

	s.repo = to
	for i, img := range s.trash.images {
		s.trash.images[i] = inRepo(to, img)
	}
	return true
}

// purgeSharedImage pushes an image to two repositories and purges it from one. The other must keep its blobs.
func purgeSharedImage(s *simulation) bool {
	via := s.anyNode()
	kept := s.nextImage()
	purged := inRepo(s.newName("team/fork"), kept)
	if s.push(via, kept) != nil || s.push(via, purged) != nil {
		return false
	}

	return s.purge(via, purged) == nil
}

// purge removes an image for good.
func (s *simulation) purge(via *node, img image) error {
	acknowledge := s.tags.begin(deleted(img))
	err := call(s, via, client.Purge, client.PurgeRequest{Repository: img.Repo, Digest: img.Digest.String()})
	if err == nil {
		acknowledge()
	}
	return err
}

// collectGarbage removes everything without a tag while a client pushes. The push may fail, but must be complete if it
// succeeds.
func collectGarbage(s *simulation) bool {
	deleteTag(s)

	via, img := s.anyNode(), s.nextImage()
	var pusher sync.WaitGroup
	pusher.Go(func() { _ = s.push(via, img) })
	defer pusher.Wait()

	s.sleep(s.duration(100 * time.Millisecond))

	// Collecting the garbage of another repository must leave the working repository's trash alone.
	if s.oneIn(2) {
		return call(s, s.anyNode(), client.Collect, client.CollectRequest{Repository: "base", Trash: s.oneIn(2)}) == nil
	}

	s.trash.images = nil
	if call(s, s.anyNode(), client.Collect, client.CollectRequest{}) != nil {
		s.trash.inDoubt = true
		return false
	}
	return true
}

// overlapMaintenance starts a backup, a compaction, a scrub, retention and the removal of files at nearly the same
// time, while clients push.
func overlapMaintenance(s *simulation) bool {
	target := s.openBackups(s.t.TempDir())
	ctx, cancel := context.WithTimeout(s.t.Context(), requestTimeout)
	defer cancel()

	jobs := []func(*node) error{
		s.runRetention,
		func(x *node) error { return call(s, x, client.CompactState, client.None{}) },
		func(x *node) error { return errorOf(query(x, client.StartScrub, client.ScrubRequest{})) },
		func(x *node) error { return errorOf(x.Blobs().Collect(ctx)) },
		func(x *node) error { return errorOf(target.Run(ctx, x.Control(), ignoreProgress)) },
	}

	var running sync.WaitGroup
	errs := make([]error, len(jobs))
	for i, job := range jobs {
		via, delay := s.anyNode(), s.duration(100*time.Millisecond)
		running.Go(func() {
			s.sleep(delay)
			errs[i] = job(via)
		})
	}
	s.startClients().Wait()
	running.Wait()

	if point, err := target.Find(s.t.Context(), time.Time{}); err == nil && len(point.Missing) == 0 {
		s.verifyBackups(target)
	}
	return errors.Join(errs...) == nil
}

// rollBackTag moves a tag twice, and returns it to its first image. The history must show each move and its author.
func rollBackTag(s *simulation) bool {
	repo := s.newName("team/history")
	first := s.mustPush(s.anyImage(repo, "latest"))
	second := s.mustPush(newImage(repo, "latest"))
	s.must("delete a tag", s.untag(second))

	listed, err := query(s.anyNode(), client.ListTrash, client.TrashRequest{Pattern: repo, Tag: second.Tag})
	s.must("list the trash", err)
	if len(listed.Deleted) != 1 || time.Until(listed.Deleted[0].Until) < 13*24*time.Hour {
		s.failf("the trash should keep %s for two weeks, but lists %+v", nameOf(second), listed.Deleted)
	}

	s.skipHours(30)
	s.must("roll a tag back", s.setTag(first))
	s.must("pull after a rollback", s.pull(s.anyNode(), nameOf(first)))

	second.Tag = "rescued"
	s.must("tag a deleted image", s.setTag(second))
	s.receiver.expect(second)

	moves, err := query(s.anyNode(), client.TagHistory, client.TagRequest{Repository: repo, Tag: first.Tag})
	s.must("read a tag's history", err)

	want := []string{first.Digest.String(), "", second.Digest.String(), first.Digest.String()}
	isComplete := slices.EqualFunc(moves, want, func(move client.Move, d string) bool { return move.Digest == d })
	if !isComplete || moves[2].By != "ci" || moves[3].By != "ci" {
		s.failf("the history of %s is %+v, want two pushes by ci, a deletion and a rollback", nameOf(first), moves)
	}

	// A second rollback must not return to the image that the first one has undone.
	s.mustPush(newImage(repo, first.Tag))
	request := setTagRequest(first)
	request.Rollback = true
	acknowledge := s.tags.begin(first)
	s.must("roll a tag back again", call(s, s.anyNode(), client.SetTags, request))
	acknowledge()

	moves, err = query(s.anyNode(), client.TagHistory, client.TagRequest{Repository: repo, Tag: first.Tag})
	s.must("read a tag's history", err)
	if len(moves) < 2 || moves[1].Previous {
		s.failf("the history of %s is %+v, want the next rollback to avoid the undone image", nameOf(first), moves)
	}
	return true
}

package simulation

import (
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

// pushBaseImages stores enough data that repairs take a while under slowReplication.
func (s *simulation) pushBaseImages() {
	for i := range 5 {
		s.cluster.Must(s.push(s.anyNode(), harness.NewImage("base", fmt.Sprint(i), largeLayer)))
	}
	s.cluster.Must(s.tryPush())
}

// nextImage returns a new image for one of a few tags, so that operations often meet at the same tag.
func (s *simulation) nextImage() image {
	return newImage(s.repo, pick(s, []string{"dev", "test", "prod"}))
}

// pushImage pushes through one node, and at once pulls through all nodes.
func pushImage(s *simulation) {
	img := s.nextImage()
	_ = s.push(s.anyNode(), img)

	var clients sync.WaitGroup
	for _, x := range s.running() {
		clients.Go(func() { _ = s.pull(x, nameOf(img)) })
	}
	clients.Wait()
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
func runConcurrentClients(s *simulation) {
	disturb := pick(s, []func(*simulation){pushImage, transferLeadership, restartNode, crashNode, cutLink})

	clients := s.startClients()
	defer clients.Wait()
	disturb(s)
}

// deleteTag moves a tag to the trash.
func deleteTag(s *simulation) {
	images := s.tags.certain(s.repo + ":")
	if len(images) == 0 {
		return
	}
	img := pick(s, images)

	acknowledge := s.tags.begin(deleted(img))
	request := client.DeleteRequest{Repository: img.Repo, Tags: []client.TagAt{{Tag: img.Tag}}}
	if call(s, s.anyNode(), client.DeleteImages, request) != nil {
		return
	}
	acknowledge()

	if !s.trash.inDoubt {
		s.trash.images = append(s.trash.images, img)
	}
}

// undoDeletion restores the oldest tag in the trash, which Pier must not refuse.
func undoDeletion(s *simulation) {
	if len(s.trash.images) == 0 {
		deleteTag(s)
	}
	if len(s.trash.images) == 0 {
		return
	}
	img := s.trash.images[0]
	s.trash.images = s.trash.images[1:]

	acknowledge := s.tags.begin(img)
	err := call(s, s.anyNode(), client.SetTags, client.SetTagsRequest{
		Repository: img.Repo, Digest: img.Digest.String(), Tags: []string{img.Tag}, Replace: true,
	})
	if isRefusal(err) {
		s.failf("the deletion of %s can't be undone: %v", nameOf(img), err)
	}
	if err == nil {
		acknowledge()
	}
}

// undoBulkDeletion deletes several tags, pushes one of them again, and restores them all with one call. The new image
// must keep its tag, and the other tags must return.
func undoBulkDeletion(s *simulation) {
	via, repo := s.anyNode(), s.newName("team/bulk")
	images := []image{newImage(repo, "reused"), newImage(repo, "a"), newImage(repo, "b")}

	var tags []client.TagAt
	var deletions []image
	for _, img := range images {
		if s.push(via, img) != nil {
			return
		}
		tags = append(tags, client.TagAt{Tag: img.Tag, Digest: img.Digest.String()})
		deletions = append(deletions, deleted(img))
	}

	// A node that has missed the deletion must not claim that the tags aren't in the trash.
	restoreVia := s.anyNode()
	if restoreVia != via && s.oneIn(3) {
		s.separate([]*node{restoreVia}, without(s.nodes, restoreVia))
	}

	acknowledge := s.tags.begin(deletions...)
	if call(s, via, client.DeleteImages, client.DeleteRequest{Repository: repo, Tags: tags}) != nil {
		return
	}
	acknowledge()

	if s.push(via, newImage(repo, "reused")) != nil || s.trash.inDoubt {
		return
	}

	acknowledge = s.tags.begin(images[1:]...)
	result, err := query(restoreVia, client.RestoreTags, client.RestoreTagsRequest{Repository: repo, Tags: tags})
	s.notef("restore the tags of %s via %s: %+v %s", repo, restoreVia, result, outcome(err))
	if isRefusal(err) {
		s.failf("the deletion in %s can't be undone: %v", repo, err)
	}
	if err != nil {
		return
	}
	acknowledge()

	isReused := func(failed client.FailedTag) bool { return failed.Tag == "reused" }
	if result.Restored != 2 || !slices.ContainsFunc(result.Failed, isReused) {
		s.failf("undoing the deletion in %s returns %+v", repo, result)
	}
	expectRecord(s, client.RestoreTags, client.RestoreTagsRequest{Repository: repo, Tags: tags[1:]}, false)
}

// renameRepository gives the working repository a new name.
func renameRepository(s *simulation) {
	s.moveRepository(func(request client.RepositoryRequest) error {
		return call(s, s.anyNode(), client.RenameRepository, request)
	})
}

// deleteAndRestoreRepository deletes the working repository, and restores it under a new name.
func deleteAndRestoreRepository(s *simulation) {
	s.moveRepository(func(request client.RepositoryRequest) error {
		err := call(s, s.anyNode(), client.DeleteRepository, client.RepositoryRequest{Repository: request.Repository})
		if err != nil {
			return err
		}

		err = call(s, s.anyNode(), client.RestoreRepository, request)
		if isRefusal(err) && !s.trash.inDoubt {
			s.failf("the deletion of %s can't be undone: %v", request.Repository, err)
		}
		return err
	})
}

// moveRepository models a function that moves all tags of the working repository to a new one.
func (s *simulation) moveRepository(move func(client.RepositoryRequest) error) {
	from, to := s.repo, s.newName("team/app")

	var values []image
	for _, name := range s.tags.names() {
		if !strings.HasPrefix(name, from+":") {
			continue
		}
		for _, img := range s.tags.possible(name) {
			values = append(values, deleted(img), inRepo(to, img))
		}
	}

	acknowledge := s.tags.begin(values...)
	if move(client.RepositoryRequest{Repository: from, To: to}) != nil {
		// The move may still happen and take later pushes with it, so clients avoid both names from now on.
		s.repo = s.newName("team/app")
		s.trash.images = nil
		return
	}
	acknowledge()

	s.repo = to
	for i, img := range s.trash.images {
		s.trash.images[i] = inRepo(to, img)
	}
}

// purgeSharedImage pushes an image to two repositories and purges it from one. The other must keep its blobs.
func purgeSharedImage(s *simulation) {
	via := s.anyNode()
	kept := s.nextImage()
	purged := inRepo(s.newName("team/fork"), kept)
	if s.push(via, kept) != nil || s.push(via, purged) != nil {
		return
	}

	_ = s.purge(via, purged)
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
func collectGarbage(s *simulation) {
	via, img := s.anyNode(), s.nextImage()
	var pusher sync.WaitGroup
	pusher.Go(func() { _ = s.push(via, img) })
	defer pusher.Wait()

	s.sleep(s.duration(100 * time.Millisecond))
	s.trash.images = nil
	if call(s, s.anyNode(), client.Collect, client.CollectRequest{}) != nil {
		s.trash.inDoubt = true
	}
}

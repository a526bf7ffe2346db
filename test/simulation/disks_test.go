package simulation

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"pier/api/client"
	"pier/internal/disk"
	"pier/test/kit/harness"
	"pier/test/kit/stranger"
)

// streamedLayer is so large that nodes verify it while they send it, rather than beforehand.
const streamedLayer = 1<<20 + 1

// flipBit damages the middle of a file.
func (s *simulation) flipBit(path string) {
	content, err := os.ReadFile(path)
	s.cluster.Must(err)

	content[len(content)/2] ^= 1
	s.cluster.Must(os.WriteFile(path, content, 0o600))
}

// settleReplicas heals the cluster, and waits until only a blob's holders have replicas, because no other node replaces
// a damaged one. A healthy cluster can still have surplus replicas for a minute after a disk was full.
func (s *simulation) settleReplicas() {
	s.heal()

	isUnsettled := func(n client.NodeStatus) bool { return n.Surplus > 0 || n.BlobsMissing > 0 }
	s.await(healTimeout, "surplus replicas aren't released", func() bool {
		status, err := query(s.nodes[0], client.GetStatus, client.None{})
		return err == nil && !slices.ContainsFunc(status.Nodes, isUnsettled)
	})
}

// damageBlob damages one replica each of several layers. No node may serve the damaged bytes, and a pull or a scrub
// must lead to the repair.
func damageBlob(s *simulation) bool {
	sizes := []int{smallLayer, largeLayer}
	if !slices.ContainsFunc(s.nodes, (*node).isThrottled) {
		sizes = append(sizes, streamedLayer)
	}

	for _, size := range sizes {
		img := s.mustPush(harness.NewImage(s.newName("team/rotten"), "latest", size))
		s.settleReplicas()

		layer := layerOf(img)
		x := pick(s, filter(s.nodes, func(x *node) bool { return x.Holds(layer) }))

		// Sometimes pull the image before damaging it, because a node uses a different check for files that it has already
		// verified.
		if s.oneIn(2) {
			s.must("pull an intact image", x.patient.PullDigests(img))
		}

		s.notef("the disk of %s damages the layer", x)
		s.flipBit(x.BlobPath(layer))

		if s.oneIn(3) {
			s.must("start a scrub", errorOf(query(x, client.StartScrub, client.ScrubRequest{})))
		} else {
			s.pullDamaged(x, img)
		}

		s.await(healTimeout, "a damaged replica isn't repaired", func() bool {
			content, err := os.ReadFile(x.BlobPath(layer))
			return err == nil && bytes.Equal(content, img.Blobs[layer])
		})
		s.require(retryTimeout, "a healthy cluster refuses a purge", func() error { return s.purge(x, img) })
	}
	return true
}

// pullDamaged pulls an image of which x has a damaged replica through every node. Nodes may break off the download.
func (s *simulation) pullDamaged(x *node, img image) {
	if s.oneIn(3) {
		_ = s.pullRange(x, img)
	}

	for _, via := range shuffled(s, s.nodes) {
		_ = s.pullByDigest(via, img)
	}
}

// spreadDamage damages every replica of a layer, and lets a node without a replica fetch it. No node may pass the
// damage on, and a backup must say that it is incomplete. Pushing the image again must repair it.
func spreadDamage(s *simulation) bool {
	size := smallLayer
	if !slices.ContainsFunc(s.nodes, (*node).isThrottled) {
		size = streamedLayer
	}
	img := s.mustPush(harness.NewImage(s.newName("team/rotten"), "latest", size))
	s.settleReplicas()

	layer := layerOf(img)
	for _, x := range filter(s.nodes, func(x *node) bool { return x.Files()[layer] }) {
		s.flipBit(x.BlobPath(layer))
	}
	empty := pick(s, filter(s.nodes, func(x *node) bool { return x.Holds(layer) }))
	s.cluster.Must(os.Remove(empty.BlobPath(layer)))

	_ = s.pullByDigest(empty, img)
	s.pullDamaged(empty, img)

	point, err := s.openBackups(s.t.TempDir()).Run(s.t.Context(), s.anyNode().Control(), ignoreProgress)
	if err == nil && !slices.Contains(point.Missing, layer) {
		s.failf("the backup didn't report the layer of %s as missing, although all replicas are damaged", nameOf(img))
	}
	s.await(retryTimeout, "the cluster stays healthy without a layer", func() bool { return !s.status(empty).Healthy })

	// Upload the blobs again, and wait for all nodes to learn of that before pushing the manifest. Until then, a node
	// would count the damaged replicas that were confirmed within the last minute.
	s.uploadBlobs(empty, img)
	s.sleep(propagationTime)
	s.must("push a damaged image again", s.pushWith(empty, img, empty.patient.PushManifests))
	s.requirePulls([]image{img}, "after a damaged image was pushed again")
	s.require(retryTimeout, "a healthy cluster refuses a purge", func() error { return s.purge(empty, img) })
	return true
}

// makeLayersUnreadable keeps all nodes from reading the layers of two images. The status must stop relying on those
// nodes, report the failing pulls, and take both back after the repair.
func makeLayersUnreadable(s *simulation) bool {
	name := s.newName("team/unreadable")
	originals := []harness.Image{s.cluster.NewFragileImage(name, "1"), s.cluster.NewFragileImage(name, "2")}
	images := []image{s.mustPush(originals[0]), s.mustPush(originals[1])}
	s.settleReplicas()

	var repairs []func()
	for _, x := range s.nodes {
		repairs = append(repairs, x.MakeUnreadable(originals...))
	}

	via := s.anyNode()
	isReported := func() bool {
		for _, img := range images {
			_ = s.pullByDigest(via, img)
		}
		s.sleep(5 * time.Second)

		isOfPulls := func(f client.Finding) bool { return f.Check == "layer-pulls" && f.Node == via.Name }
		return slices.ContainsFunc(s.status(s.nodes[0]).Findings, isOfPulls)
	}

	s.await(3*time.Minute, "the status doesn't report the failing pulls", isReported)
	if status := s.status(via); status.Healthy || status.LayersCanFail > 0 {
		s.failf("the status relies on unreadable layers: %+v", status)
	}

	for _, repair := range repairs {
		repair()
	}
	s.await(3*time.Minute, "the status keeps reporting pulls that work again", func() bool { return !isReported() })

	for _, img := range images {
		s.require(retryTimeout, "a healthy cluster refuses a purge", func() error { return s.purge(via, img) })
	}
	return true
}

// damageManifest damages a manifest in one node's state file. The node must serve and store another node's copy.
func damageManifest(s *simulation) bool {
	img := s.mustPush(newImage(s.newName("team/rotten"), "latest"))
	s.heal()

	x := s.anyNode()
	s.notef("the disk of %s damages the manifest", x)
	x.DamageManifest(img)

	s.require(retryTimeout, "a damaged manifest isn't repaired", func() error {
		return errors.Join(s.pull(x, nameOf(img)), errorOf(x.State().IntactManifest(img.Digest)))
	})
	return true
}

// hangDisk lets a write to the leader's disk hang. Another node must take over.
func hangDisk(s *simulation) bool {
	if !s.toleratesFailure() {
		return false
	}

	x := s.leader()
	s.notef("the disk of %s hangs", x)

	responds := make(chan error)
	defer close(responds)
	hung := x.Node.Node.Disk()
	go func() { _ = hung.Do(0, func() error { return <-responds }) }()

	s.sleep(disk.HangTime)
	s.await(retryTimeout, "a node with a hung disk keeps leading", func() bool { return s.leader() != x })
	s.checkUnwritable(x)
	return true
}

// refuseWrites makes a node's disk unwritable, by filling it or by injecting an I/O error.
func refuseWrites(s *simulation) bool {
	if !s.toleratesFailure() {
		return false
	}

	x := s.anyStorageNode()
	s.prepareRevocations(x)

	if s.oneIn(2) {
		s.exhaustDisk(x)
	} else {
		s.notef("the disk of %s fails", x)
		x.Node.Node.Disk().Fail(syscall.EIO)
		defer s.crash(x)
	}

	s.sleep(noticeTime)
	s.checkUnwritable(x)
	return true
}

// checkUnwritable checks that Pier reports a node that can't store blobs, that the node still serves pulls, and that
// the other nodes still take pushes.
func (s *simulation) checkUnwritable(x *node) {
	other := pick(s, without(s.nodes, x))
	s.wantRequestRefused("the node can't write", x.registry, http.MethodGet, "/readyz?for=push", nil)
	if s.status(other).Healthy {
		s.failf("%s reported a healthy cluster although %s can't write to its disk", other, x)
	}

	s.must("pull from a node that can't write", x.patient.PullDigests(s.tags.definitelyTagged(ownedRepo + ":")[0]))

	img := s.nextImage()
	s.requirePushVia(other, img)
	_ = s.pull(x, nameOf(img)) // The node may refuse, but must not answer from its outdated state.

	if s.oneIn(2) {
		s.revokeUnseenBy(x, other)
		s.must("pull through a node that can't catch up", x.patient.Pull(img))
	}
}

// leaveForeignFiles puts an old file into each folder of a node. The files must survive a restart, a scrub and garbage
// collection.
func leaveForeignFiles(s *simulation) bool {
	x := s.anyStorageNode()
	s.crash(x)

	var files []string
	s.cluster.Must(filepath.WalkDir(x.Dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() {
			files = append(files, filepath.Join(path, "notes.tmp"))
		}
		return err
	}))

	lastYear := time.Now().AddDate(-1, 0, 0)
	for _, file := range files {
		s.cluster.Must(os.WriteFile(file, []byte(stranger.Content), 0o600))
		s.cluster.Must(os.Chtimes(file, lastYear, lastYear))
	}

	s.heal()
	s.must("start a scrub", errorOf(query(x, client.StartScrub, client.ScrubRequest{})))
	s.must("collect garbage", errorOf(x.Blobs().Collect(s.t.Context())))
	s.sleep(time.Second)

	for _, file := range files {
		s.must("find a file that Pier doesn't own", os.Remove(file))
	}
	return true
}

// pushOversizedLayer streams a layer for which no disk has room, without declaring its length. The upload must fail,
// and must not keep the space that other pushes need.
func pushOversizedLayer(s *simulation) bool {
	const room = 20 << 20

	// An upload waits for the nodes that copy it, so with a throttled node the client might give up first.
	if slices.ContainsFunc(s.nodes, (*node).isThrottled) {
		return false
	}

	for _, x := range s.nodes {
		usage, err := x.Blobs().Usage()
		s.must("measure a disk", err)
		x.Disk.Fill(usage.Reserve + room)
	}
	s.hub.cached = nil // A disk that is almost full may evict cached images.

	via := s.anyNode()
	location, err := via.registry.StartUpload("model")
	s.must("start an upload", err)

	layer := io.MultiReader(bytes.NewReader(make([]byte, 2*room))) // The wrapper hides the length.
	response, _, err := via.registry.Send(s.t.Context(), http.MethodPatch, location.String(), layer)
	s.must("stream an oversized layer to "+via.Name, err)
	if response.StatusCode != http.StatusRequestEntityTooLarge {
		s.failf("%s answered a layer that doesn't fit with status %d, want 413", via, response.StatusCode)
	}

	s.sleep(noticeTime)
	for _, x := range s.nodes {
		if size := x.Blobs().Uploads.TotalBytes(); size > room/4 {
			s.failf("%s keeps %d bytes of a layer that doesn't fit, want that space back", x, size)
		}
	}

	s.must("push after a layer that didn't fit", s.push(s.anyNode(), s.nextImage()))
	return freeDisks(s)
}

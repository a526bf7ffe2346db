package main

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// These are the sizes of a node's disk in MiB. smallDisk is also the minimum.
const (
	defaultDisk = 1500
	smallDisk   = 250
)

// scenario is a scripted sequence of faults, together with the cluster that it needs.
type scenario struct {
	about string
	// nodes is the size of the cluster, or inZones.
	nodes int
	// disk is the size of each node's disk in MiB.
	disk int
	// args are additional flags of `pier serve`.
	args []string
	// run carries the scenario out, and reports broken promises with w.violate.
	run func(w *workload)
}

func scenarios() map[string]scenario {
	standard := func(about string, run func(*workload)) scenario {
		return scenario{about: about, nodes: 3, disk: defaultDisk, run: run}
	}

	return map[string]scenario{
		"outdated-disk": standard("a disk is replaced by a copy made since the node's last start", outdatedDisk),
		"lost-log":      standard("a node comes back without its Raft log", lostLog),
		"torn-record":   standard("a power cut tears a record of one log, and another machine stays dead", tornRecord),
		"rotten-blob":   standard("a sector changes below the file system of a running node", rottenBlob),
		"rotten-state":  standard("a manifest changes in the leader's state file", rottenState),
		"broken-files":  standard("a node starts with files that are damaged, old or gone", brokenFiles),
		"long-pause":    standard("nodes stand still for 11 seconds, as paused machines do", longPause),
		"half-pushed":   standard("all nodes lose power between the layers and the manifest, and after it", halfPushed),
		"compaction":    standard("all nodes lose power while they compact their state files", compaction),
		"new-voter":     standard("a node comes back as a new one, and another one loses its disk", newVoter),
		"full-disks": {
			about: "clients push large manifests to disks that are full",
			nodes: 3,
			disk:  smallDisk,
			run:   fullOfManifests,
		},
		"lost-blob": {
			about: "the only replica of a blob is lost before others have it",
			nodes: 3,
			disk:  defaultDisk,
			args:  []string{"--replication-rate", "1MB"},
			run:   lostBlob,
		},
		"lost-zone": {
			about: "a zone loses its disks right after pushes",
			nodes: inZones,
			disk:  smallDisk,
			run:   lostZone,
		},
		"away-nodes": {
			about: "two of five nodes are away, and two others lose their disks",
			nodes: 5,
			disk:  defaultDisk,
			args:  []string{"--repair-delay", "5s"},
			run:   awayNodes,
		},
	}
}

// others returns all nodes of the cluster except the given ones.
func (w *workload) others(except ...*node) []*node {
	return slices.DeleteFunc(slices.Clone(w.cluster.nodes), func(x *node) bool { return slices.Contains(except, x) })
}

// snapshotDir returns the path on the node's disk at which scenarios keep a copy of its data directory.
func (x *node) snapshotDir() string { return x.mount + "/copy" }

// replaceDir replaces the directory dst with a copy of src.
func replaceDir(dst, src string) error {
	return shell("rm -rf %[1]s && cp -a %[2]s %[1]s", dst, src)
}

// outdatedDisk takes a volume snapshot of a running node, lets the node acknowledge a push, and then restores the
// snapshot. The node has now forgotten the push, so it must not help to elect a leader that lacks the push too.
func outdatedDisk(w *workload) {
	leader := w.leader()
	followers := w.others(leader)
	restored, absent := followers[0], followers[1]

	_, err := w.put(leader, "team/app", "latest", 1000)
	if !w.must(err) || !w.converge(readyTimeout) {
		return
	}

	// Take the snapshot, and then push while the third node is down.
	err = errors.Join(
		restored.freeze(),
		replaceDir(restored.snapshotDir(), restored.DataDir),
		restored.thaw(),
		absent.Kill(),
	)
	if !w.must(err) {
		return
	}
	latest, err := w.put(leader, "team/app", "latest", 1000)
	if !w.must(err) {
		return
	}

	// Bring up a majority in which no node knows about the push.
	w.must(leader.Kill())
	w.must(restored.Kill())
	w.must(replaceDir(restored.DataDir, restored.snapshotDir()))
	w.must(restored.Start())
	w.must(absent.Start())
	report("%s restarted from its snapshot, and %s with its own data; %s is still down",
		restored.Name, absent.Name, leader.Name)

	for _, x := range []*node{restored, absent} {
		if err := x.ready(15 * time.Second); err == nil {
			w.violate("%s accepts pushes, although the running nodes have forgotten an acknowledged push", x.Name)
		}
	}

	w.must(leader.Start())
	w.settle()

	for _, x := range w.cluster.nodes {
		for _, reference := range []string{"latest", latest.digest.String()} {
			if resp := x.getManifest(requestTimeout, "team/app", reference); !resp.serves(latest.digest) {
				w.violate("LOST: %s doesn't serve the last acknowledged push as %.19s: %s", x.Name, reference, resp)
			}
		}
	}
}

// lostLog kills the leader and a follower under load, and restarts the follower without its Raft log. The log held
// entries that the follower hadn't applied yet, so the follower must not vote until the old leader is back.
func lostLog(w *workload) {
	for range 5 {
		leader := w.leader()
		followers := w.others(leader)
		forgetful, absent := followers[0], followers[1]

		w.must(absent.Kill())
		w.underLoad(16, func() {
			w.cluster.pause(3 * time.Second)
			w.must(each([]*node{leader, forgetful}, (*node).Kill))
		})

		w.must(shell("rm %s/raft.db", forgetful.DataDir))
		w.must(forgetful.Start())
		w.must(absent.Start())

		forgetfulReady := forgetful.ready(15*time.Second) == nil
		absentReady := absent.ready(5*time.Second) == nil
		if forgetfulReady && absentReady {
			w.violate("%s came back without its Raft log and votes", forgetful.Name)
		}

		w.must(leader.Start())
		if !w.settle() {
			return
		}
		w.check(true)
	}
}

// tornRecord cuts the power of all nodes under load. One follower's journal then ends with a partly written record, and
// the leader stays down. The two followers must accept pushes, and must have everything that was acknowledged.
func tornRecord(w *workload) {
	// Make several attempts, because a journal that is full or was just emptied has no place for a torn record.
	for range 3 {
		if again := cutAndTear(w); !again {
			return
		}
	}

	w.violate("no node has logged a torn record")
}

// cutAndTear is one attempt of tornRecord. It returns true if the attempt must be repeated because no record was torn.
func cutAndTear(w *workload) (again bool) {
	leader := w.leader()
	followers := w.others(leader)
	torn := followers[0]

	before, err := w.put(leader, "team/app", "before", 1000)
	if !w.must(err) {
		return false
	}

	w.underLoad(8, func() {
		w.cluster.pause(3 * time.Second)
		w.must(each(w.cluster.nodes, (*node).cutPower))
	})
	if !w.must(each(w.cluster.nodes, (*node).restorePower)) {
		return false
	}
	if !w.must(torn.tearJournal()) {
		return false
	}

	w.must(each(followers, (*node).Start))
	for _, x := range followers {
		if err := x.ready(time.Minute); err != nil {
			w.violate("two of three nodes are running, but %s doesn't accept pushes: %v", x.Name, err)
			return false
		}

		if resp := x.getManifest(requestTimeout, "team/app", "before"); !resp.serves(before.digest) {
			w.violate("LOST: %s doesn't serve a push from before the power cut: %s", x.Name, resp)
		}

		_, err := w.put(x, "team/app", "after", 1000)
		w.must(err)
	}

	w.must(leader.Start())
	if !w.settle() {
		return false
	}
	w.check(true)

	return !strings.Contains(torn.Log(), "dropped the last record")
}

// tearJournal appends an incomplete record to the Raft journal of a stopped node. It follows the format in
// cluster/raftlog/journal.go: each record starts at a block boundary with an 8-byte ID, a 4-byte length and a 4-byte
// checksum.
func (x *node) tearJournal() error {
	const (
		blockSize  = 4096
		headerSize = 16
	)

	path := x.DataDir + "/raft.db-journal"
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}

	// Find the end of the last record.
	id := data[:8]
	end := 0
	for end < len(data) && bytes.HasPrefix(data[end:], id) {
		record := data[end:]
		length := int(binary.BigEndian.Uint32(record[8:]))
		checksum := binary.BigEndian.Uint32(record[12:])
		body := record[headerSize:min(headerSize+length, len(record))]
		if crc32.ChecksumIEEE(body) != checksum {
			return nil // The power cut has already torn this record.
		}

		blocks := (headerSize + length + blockSize - 1) / blockSize
		end += blocks * blockSize
	}
	if end == len(data) {
		return nil // The journal is full.
	}

	// Write the ID and the length of a two-block record, but not its content.
	copy(data[end:], binary.BigEndian.AppendUint32(slices.Clone(id), 6000))
	return os.WriteFile(path, data, 0o600)
}

// rottenBlob corrupts a blob on the disk of a running node that has already served it once. The node must never serve
// the damaged bytes, and must repair the blob within seconds.
func rottenBlob(w *workload) {
	img, err := w.put(w.cluster.nodes[0], "team/app", "1", 300_000)
	if !w.must(err) || !w.converge(readyTimeout) {
		return
	}

	victim := w.cluster.nodes[1]
	layer := img.blobs[1]
	pull := func() response { return victim.getBlob(requestTimeout, "team/app", layer.digest) }
	if resp := pull(); !resp.serves(layer.digest) {
		w.violate("the blob isn't served even before it is damaged: %s", resp)
		return
	}

	excerpt := content(layer.seed, layer.size)[150_000:150_064]
	if !w.must(victim.rotSector(victim.blobFile(layer.digest), excerpt)) {
		return
	}

	for range 5 {
		if resp := pull(); resp.hasStatus(200) && !resp.serves(layer.digest) {
			w.violate("%s serves the damaged blob (%d bytes)", victim.Name, len(resp.body))
		}
		w.cluster.pause(time.Second)
	}

	if resp := pull(); !resp.serves(layer.digest) {
		w.violate("%s hasn't repaired the blob: %s", victim.Name, resp)
	}
}

// rotSector corrupts a file without the file system noticing. It finds an excerpt of the file in the raw disk image,
// flips a bit there, and evicts the file from the page cache.
func (x *node) rotSector(path string, excerpt []byte) error {
	if err := shell("sync -f %s", x.mount); err != nil {
		return err
	}

	disk, err := os.ReadFile(x.diskImage)
	if err != nil {
		return err
	}
	offset := bytes.Index(disk, excerpt)
	if offset < 0 {
		return errors.New("the bytes to corrupt weren't found in the disk image")
	}

	if err := flipByte(x.diskImage, int64(offset)); err != nil {
		return err
	}

	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()
	return unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED)
}

// rottenState corrupts a manifest in the leader's state file, and then wipes another node, so that it has to get its
// state from the damaged leader. Both nodes must still serve the correct manifest.
func rottenState(w *workload) {
	img, err := w.put(w.cluster.nodes[0], "team/app", "1", 1000)
	if !w.must(err) || !w.converge(readyTimeout) {
		return
	}

	leader := w.leader()
	manifest := leader.getManifest(requestTimeout, "team/app", "1").body
	w.must(leader.Kill())

	path := leader.DataDir + "/state.db"
	state, err := os.ReadFile(path)
	if !w.must(err) {
		return
	}

	// The damaged manifest keeps its length, so that the database itself stays valid.
	damagedManifest := bytes.Replace(manifest, []byte(`"note":"`), []byte(`"note":"x`), 1)[:len(manifest)]
	damagedState := bytes.ReplaceAll(state, manifest, damagedManifest)
	if bytes.Equal(damagedState, state) {
		w.violate("the manifest isn't in the state file as it was pushed")
	}
	w.must(os.WriteFile(path, damagedState, 0o600))

	w.must(leader.Start())
	w.must(leader.ready(readyTimeout))
	_, err = leader.pier("cluster", "transfer", leader.Name)
	w.must(err)

	wiped := w.others(leader)[0]
	w.must(wiped.wipe())
	if !w.settle() {
		return
	}

	for _, x := range []*node{leader, wiped} {
		for _, reference := range []string{"1", img.digest.String()} {
			if resp := x.getManifest(requestTimeout, "team/app", reference); !resp.serves(img.digest) {
				w.violate("%s serves %.19s as %s, want the intact manifest; it was damaged on %s",
					x.Name, reference, resp, leader.Name)
			}
		}
	}
}

// longPause alternately freezes the leader and all nodes, for longer than a write to the Raft log may take. No node may
// exit or lose data because of that.
func longPause(w *workload) {
	w.underLoad(12, func() {
		for i := range 4 {
			victims := w.cluster.nodes
			if i%2 == 0 {
				victims = []*node{w.leader()}
			}

			w.must(each(victims, (*node).freeze))
			w.cluster.pause(11 * time.Second)

			w.must(each(victims, (*node).thaw))
			w.cluster.pause(4 * time.Second)
			w.checkCrashes()
		}
	})

	if w.settle() {
		w.check(true)
	}
}

// fullOfManifests fills the disks with layers, and then with large manifests, which go into the Raft log and the state.
// The nodes must still be able to restart, serve pulls and delete images.
func fullOfManifests(w *workload) {
	first := w.cluster.nodes[0]
	img, err := w.put(first, "team/app", "keep", 1000)
	if !w.must(err) {
		return
	}

	for err == nil {
		_, err = w.put(w.pick(), "team/app", "fill", 8_000_000)
	}
	report("the disks are full: %.200s", err)

	w.pushLargeManifests(img)
	w.checkCrashes()

	w.must(each(w.cluster.nodes, (*node).Stop))
	w.must(each(w.cluster.nodes, (*node).Start))

	layer := img.blobs[1].digest
	for _, x := range w.cluster.nodes {
		var resp response
		for !resp.serves(layer) {
			resp = x.getBlob(requestTimeout, "team/app", layer)
			if time.Since(w.began) > 5*time.Minute {
				w.violate("%s doesn't serve pulls after a restart with a full disk: %s; %s", x.Name, resp, x.LastLines(1))
				break
			}
			w.cluster.pause(200 * time.Millisecond)
		}
	}

	if resp := first.delete("team/app", "manifests/fill"); !resp.hasStatus(202) {
		w.violate("an image can't be deleted from full disks: %s", resp)
	}
}

// pushLargeManifests pushes up to 200 padded manifests with the blobs of img, and stops after 20 refusals.
func (w *workload) pushLargeManifests(img *trackedImage) {
	padding := strings.Repeat("x", 3<<20)

	var accepted, refused int
	for i := 0; refused < 20 && i < 200; i++ {
		x := w.cluster.nodes[i%len(w.cluster.nodes)]
		resp := x.putManifest(img.repo, fmt.Sprint("big", i), manifestOf(fmt.Sprint(i, padding), img.blobs...))
		if resp.hasStatus(201) {
			accepted++
		} else {
			refused++
		}
	}

	report("%d manifests of 3 MiB were accepted, %d refused", accepted, refused)
}

// lostBlob wipes a node before the others have replicated a blob from it. The cluster must then report the blob as
// missing, so that a client uploads it again.
func lostBlob(w *workload) {
	victim := w.others(w.leader())[0]
	b := newBlob(1, 20_000_000)
	if resp := victim.upload("team/app", b); !resp.hasStatus(201) {
		w.violate("a blob upload failed: %s", resp)
		return
	}

	w.must(victim.wipe())
	if !w.settle() {
		return
	}

	if resp := victim.headBlob(requestTimeout, "team/app", b.digest); !resp.hasStatus(404) {
		w.violate("HEAD of a blob whose only replica is lost = %s, want 404", resp)
	}
}

// halfPushed cuts the power of all nodes right after an image's blobs were uploaded. The client then resumes as real
// clients do: it uploads the blobs that a HEAD request doesn't find, and pushes the manifest. The image must survive a
// second power cut immediately afterwards.
func halfPushed(w *workload) {
	x := w.leader()
	cutPowerAndRecover := func() bool {
		return w.must(powerCycle(w.cluster.nodes)) && w.must(x.ready(readyTimeout))
	}

	img := &trackedImage{repo: "team/app", blobs: []blob{w.randomBlob(), w.randomBlob(), w.randomBlob()}}
	for _, b := range img.blobs {
		if resp := x.upload(img.repo, b); !resp.hasStatus(201) {
			w.violate("a blob upload failed: %s", resp)
		}
	}

	if !cutPowerAndRecover() {
		return
	}

	for _, b := range img.blobs {
		if resp := x.headBlob(pushTimeout, img.repo, b.digest); resp.hasStatus(404) {
			report("a layer was lost, and is sent again")
			w.uploadWithRetries(img, b)
		}
	}
	if resp := x.putManifest(img.repo, "v1", manifestOf("", img.blobs...)); !resp.hasStatus(201) {
		w.violate("the manifest push failed after a power cut: %s", resp)
	}

	if !cutPowerAndRecover() {
		return
	}

	for _, b := range img.blobs {
		if resp := x.getBlob(pushTimeout, img.repo, b.digest); !resp.serves(b.digest) {
			w.violate("a layer of an acknowledged image isn't served after a power cut: %s", resp)
		}
	}
}

// newVoter lets a node leave the cluster and rejoin with an empty disk. As soon as the status says that the cluster is
// healthy, the cluster must tolerate the loss of another node.
func newVoter(w *workload) {
	leader := w.leader()
	followers := w.others(leader)
	rejoined, lost := followers[0], followers[1]

	if _, err := rejoined.pier("cluster", "leave"); !w.must(err) {
		return
	}
	rejoined.ExpectEnd()
	w.must(rejoined.wipe())
	w.must(rejoined.ready(readyTimeout))

	healthy := false
	for !healthy {
		status, err := leader.status()
		if time.Since(w.began) > 2*time.Minute {
			w.violate("the cluster doesn't become healthy: %+v, %v", status, err)
			return
		}

		healthy = err == nil && status.Healthy
		w.cluster.pause(100 * time.Millisecond)
	}

	w.must(lost.destroy())
	if err := leader.ready(time.Minute); err != nil {
		w.violate("the status was healthy, but the loss of one of three disks stops pushes: %v", err)
	}

	w.must(lost.Start())
	w.settle()
}

// awayNodes pushes an image while two of five nodes have been down for a long time and a third replicates slowly. It
// then destroys two nodes that hold the image's layer. Two nodes are only a minority, so the layer must survive.
func awayNodes(w *workload) {
	leader := w.leader()
	followers := w.others(leader)
	away, slow := followers[:2], followers[3]
	w.must(each(away, (*node).Kill))

	w.must(slow.Stop())
	slow.Args = append(slow.Args, "--replication-rate", "1MB")
	w.must(slow.Start())
	w.must(slow.ready(readyTimeout))

	// Wait for longer than --repair-delay, so that the cluster no longer counts on the nodes that are down.
	w.cluster.pause(15 * time.Second)

	img, err := w.put(leader, "team/app", "1", 10_000_000)
	if !w.must(err) {
		return
	}
	layer := img.blobs[1].digest

	var holders []*node
	for _, x := range w.cluster.nodes {
		if x.hasReplica(layer) && len(holders) < 2 {
			holders = append(holders, x)
		}
	}
	w.must(each(holders, (*node).destroy))
	report("two of five nodes lose their disks; the others come back")
	w.must(each(away, (*node).Start))

	for _, x := range w.others(holders...) {
		if err := x.ready(time.Minute); err != nil {
			w.violate("a majority of the nodes is running, but doesn't accept pushes: %v", err)
		}
		if resp := x.getBlob(time.Minute, "team/app", layer); !resp.serves(layer) {
			w.violate("LOST: %s lacks a layer of an acknowledged push: %s", x.Name, resp)
		}
	}
}

// breakage is a way to damage the files of a stopped node. Its shell command runs in the node's data directory.
type breakage struct{ name, command string }

func breakages() []breakage {
	const halve = "truncate -s $(($(stat -c %%s %[1]s)/2)) %[1]s"
	const zero = "dd if=/dev/zero of=%s bs=4096 seek=4 count=3 conv=notrunc status=none"

	return []breakage{
		{"no state file", "rm state.db"},
		{"no Raft log", "rm raft.db"},
		{"no identity", "rm node.json"},
		{"an empty state file", "truncate -s 0 state.db"},
		{"an empty Raft log", "truncate -s 0 raft.db"},
		{"an empty identity", "truncate -s 0 node.json"},
		{"half of the state file", fmt.Sprintf(halve, "state.db")},
		{"half of the Raft log", fmt.Sprintf(halve, "raft.db")},
		{"an old state file", "cp ../copy/state.db state.db"},
		{"an old Raft log", "cp ../copy/raft.db raft.db"},
		{"zeros in the state file", fmt.Sprintf(zero, "state.db")},
		{"zeros in the Raft log", fmt.Sprintf(zero, "raft.db")},
		{"no journal", "rm raft.db-journal"},
		{"an old journal", "cp ../copy/raft.db-journal raft.db-journal"},
		{"zeros in the journal", fmt.Sprintf(zero, "raft.db-journal")},
	}
}

// brokenFiles restarts a node after each breakage. The node may refuse to start and say why, but it must not panic,
// serve wrong data, or harm the other nodes.
func brokenFiles(w *workload) {
	run := brokenFilesRun{w: w, victim: w.others(w.leader())[0]}
	run.victim.mayReportDamage = true

	for _, b := range breakages() {
		if !run.damage(b) {
			return
		}

		run.restart(b)
		if !w.settle() {
			return
		}

		for _, img := range run.images {
			if resp := run.victim.getManifest(requestTimeout, img.repo, img.digest.String()); !resp.serves(img.digest) {
				w.violate("LOST: after a start with %s, %s doesn't serve the acknowledged manifest %s: %s",
					b.name, run.victim.Name, img.digest, resp)
			}
		}
	}
}

// brokenFilesRun holds the node whose files brokenFiles damages, and the images that have been pushed so far.
type brokenFilesRun struct {
	w      *workload
	victim *node
	images []*trackedImage
}

// push pushes n images through a node other than the victim, and reports whether that succeeded.
func (r *brokenFilesRun) push(n int) bool {
	via := r.w.others(r.victim)[0]
	for range n {
		img, err := r.w.put(via, "team/app", fmt.Sprint("t", len(r.images)%5), 2000)
		if !r.w.must(err) {
			return false
		}
		r.images = append(r.images, img)
	}
	return true
}

// damage applies a breakage between pushes, and leaves the victim stopped. It returns false if the scenario can't go
// on.
func (r *brokenFilesRun) damage(b breakage) bool {
	w, victim := r.w, r.victim
	if !r.push(10) || !w.converge(readyTimeout) {
		return false
	}

	// Take the snapshot from which some breakages restore an old file, and push more images to make it outdated.
	w.must(victim.Kill())
	w.must(replaceDir(victim.snapshotDir(), victim.DataDir))
	w.must(victim.Start())
	w.must(victim.ready(readyTimeout))
	if !r.push(10) || !w.converge(readyTimeout) {
		return false
	}

	w.must(victim.Kill())
	w.must(shell("cd %s && %s", victim.DataDir, b.command))
	return r.push(3)
}

// restart starts the victim with its damaged files, and wipes it if it doesn't become ready.
func (r *brokenFilesRun) restart(b breakage) {
	w, victim := r.w, r.victim
	w.must(victim.Start())
	err := victim.ready(12 * time.Second)

	if message := victim.panicked(); message != "" {
		w.violate("%s: %s panics: %s", b.name, victim.Name, message)
	}
	victim.ExpectEnd()

	if err != nil {
		report("%s: %s refuses to start: %.400s", b.name, victim.Name, victim.LastLines(1))
		w.must(victim.wipe())
		return
	}
	report("%s: %s has recovered", b.name, victim.Name)
}

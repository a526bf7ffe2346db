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
	"syscall"
	"time"
)

// scenario is one constructed situation. Its run reports what goes wrong by violate.
type scenario struct {
	about string
	nodes int // or inZones
	disk  int // megabytes of each node; at least 250
	args  []string
	run   func(w *workload)
}

func scenarios() map[string]scenario {
	return map[string]scenario{
		"outdated-disk": {"a disk is replaced by a copy made since the node's last start", 3, 1500, nil, outdatedDisk},
		"lost-log":      {"a node comes back without its Raft log", 3, 1500, nil, lostLog},
		"torn-record":   {"a power cut tears a record of one log, and another machine stays dead", 3, 1500, nil, tornRecord},
		"rotten-blob":   {"a sector changes below the file system of a running node", 3, 1500, nil, rottenBlob},
		"rotten-state":  {"a manifest changes in the leader's state file", 3, 1500, nil, rottenState},
		"broken-files":  {"a node starts with files that are damaged, old or gone", 3, 1500, nil, brokenFiles},
		"long-pause":    {"nodes stand still for 11 seconds, as paused machines do", 3, 1500, nil, longPause},
		"full-disks":    {"clients push large manifests to disks that are full", 3, 250, nil, fullOfManifests},
		"lost-blob": {"the only copy of a blob is lost before others have it", 3, 1500,
			[]string{"--replication-rate", "1MB"}, lostBlob},
		"half-pushed": {"all nodes lose power between the layers and the manifest, and after it", 3, 1500, nil, halfPushed},
		"new-voter":   {"a node comes back as a new one, and another one loses its disk", 3, 1500, nil, newVoter},
		"lost-zone":   {"a zone loses its disks right after pushes", inZones, 250, nil, lostZone},
		"away-nodes": {"two of five nodes are away, and two others lose their disks", 5, 1500,
			[]string{"--repair-delay", "5s"}, awayNodes},
	}
}

// others are the cluster's nodes without some.
func (w *workload) others(but ...*node) []*node {
	return slices.DeleteFunc(slices.Clone(w.cluster.nodes), func(x *node) bool { return slices.Contains(but, x) })
}

// snapshotDir is the name of a copy of the node's data directory on the same disk.
func (x *node) snapshotDir() string { return x.mount + "/copy" }

// outdatedDisk restores a node from a copy that was made while it ran, as snapshots of volumes are. Since then it has
// acknowledged a push. With its help no node may be elected that lacks the push.
func outdatedDisk(w *workload) {
	leader := w.leader()
	rest := w.others(leader)
	restored, absent := rest[0], rest[1]
	if _, err := w.put(leader, "team/app", "latest", 1000); !w.must(err) || !w.converge(readyTimeout) {
		return
	}
	if !w.must(errors.Join(restored.freeze(), shell("cp -a %s %s", restored.DataDir, restored.snapshotDir()), restored.thaw(),
		absent.Kill())) {
		return
	}
	latest, err := w.put(leader, "team/app", "latest", 1000)
	if !w.must(err) {
		return
	}
	w.must(errors.Join(leader.Kill(), restored.Kill(),
		shell("rm -rf %[1]s && cp -a %[2]s %[1]s", restored.DataDir, restored.snapshotDir())))
	w.must(errors.Join(restored.Start(), absent.Start()))
	report("%s is back with the copy, %s as it was; %s is still down", restored.Name, absent.Name, leader.Name)
	for _, x := range []*node{restored, absent} {
		if err := x.ready(15 * time.Second); err == nil {
			w.violate("%s takes pushes, elected by a disk that has forgotten an acknowledged push", x.Name)
		}
	}
	w.must(leader.Start())
	w.settle()
	for _, x := range w.cluster.nodes {
		for _, reference := range []string{"latest", latest.digest.String()} {
			if a := x.getManifest(requestTimeout, "team/app", reference); !a.serves(latest.digest) {
				w.violate("LOST: %s: the push that was acknowledged last, by %.19s: %s", x.Name, reference, a)
			}
		}
	}
}

// lostLog ends a leader and a follower under load, and brings the follower back without its Raft log, which had entries
// that its state hadn't applied.
func lostLog(w *workload) {
	for range 5 {
		leader := w.leader()
		forgetful, absent := w.others(leader)[0], w.others(leader)[1]
		w.must(absent.Kill())
		w.underLoad(16, func() {
			w.cluster.pause(3 * time.Second)
			w.must(each([]*node{leader, forgetful}, (*node).Kill))
		})
		w.must(errors.Join(shell("rm %s/raft.db", forgetful.DataDir), forgetful.Start(), absent.Start()))
		if errors.Join(forgetful.ready(15*time.Second), absent.ready(5*time.Second)) == nil {
			w.violate("%s came back without its Raft log and votes", forgetful.Name)
		}
		w.must(leader.Start())
		if !w.settle() {
			return
		}
		w.check(true)
	}
}

// tornRecord cuts the power of all nodes under load. A follower's journal ends with a torn record, and the leader's
// machine stays dead. The other two must take pushes, and have all that was acknowledged.
func tornRecord(w *workload) {
	for range 3 { // a journal that is full, or was just emptied, has no place for a torn record
		if !cutAndTear(w) {
			return
		}
	}
	w.violate("no node has logged a torn record")
}

// cutAndTear is one try of tornRecord. It reports whether to try again, since no record was torn.
func cutAndTear(w *workload) (again bool) {
	dead := w.leader()
	rest := w.others(dead)
	before, err := w.put(dead, "team/app", "before", 1000)
	if !w.must(err) {
		return false
	}
	w.underLoad(8, func() {
		w.cluster.pause(3 * time.Second)
		w.must(each(w.cluster.nodes, (*node).cutPower))
	})
	if !w.must(each(w.cluster.nodes, (*node).restorePower)) || !w.must(rest[0].tearJournal()) {
		return false
	}
	w.must(each(rest, (*node).Start))
	for _, x := range rest {
		if err := x.ready(time.Minute); err != nil {
			w.violate("two of three nodes run, and %s takes no pushes: %v", x.Name, err)
			return false
		}
		if a := x.getManifest(requestTimeout, "team/app", "before"); !a.serves(before.digest) {
			w.violate("LOST: %s: a push from before the power cut: %s", x.Name, a)
		}
		_, err := w.put(x, "team/app", "after", 1000)
		w.must(err)
	}
	w.must(dead.Start())
	if !w.settle() {
		return false
	}
	w.check(true)
	return !strings.Contains(rest[0].Log(), "dropped the last record")
}

// tearJournal writes the first block of a record after the last one in a stopped node's journal. It follows the format
// in cluster/raftlog/journal.go: an ID of 8 bytes, a length and a checksum, at the start of a block.
func (x *node) tearJournal() error {
	const block, header = 4096, 16
	path := x.DataDir + "/raft.db-journal"
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	id, end := data[:8], 0
	for end < len(data) && bytes.HasPrefix(data[end:], id) {
		length := int(binary.BigEndian.Uint32(data[end+8:]))
		body := data[end+header : min(end+header+length, len(data))]
		if crc32.ChecksumIEEE(body) != binary.BigEndian.Uint32(data[end+12:]) {
			return nil // the power cut has torn this record
		}
		end += (header + length + block - 1) / block * block
	}
	if end == len(data) {
		return nil
	}
	copy(data[end:], binary.BigEndian.AppendUint32(slices.Clone(id), 6000))
	return os.WriteFile(path, data, 0o600)
}

func rottenBlob(w *workload) {
	x := w.cluster.nodes[1]
	img, err := w.put(w.cluster.nodes[0], "team/app", "1", 300_000)
	if !w.must(err) || !w.converge(readyTimeout) {
		return
	}
	b := img.blobs[1]
	if a := x.getBlob(requestTimeout, "team/app", b.digest); !a.serves(b.digest) {
		w.violate("not served: %s", a)
		return
	}
	if !w.must(x.rotSector(x.blobFile(b.digest), content(b.seed, b.size)[150_000:150_064])) {
		return
	}
	for range 5 {
		if a := x.getBlob(requestTimeout, "team/app", b.digest); a.hasStatus(200) && !a.serves(b.digest) {
			w.violate("%s serves damaged bytes: %d of them", x.Name, len(a.body))
		}
		w.cluster.pause(time.Second)
	}
	if a := x.getBlob(requestTimeout, "team/app", b.digest); !a.serves(b.digest) {
		w.violate("%s hasn't healed the blob: %s", x.Name, a)
	}
}

// rotSector changes a byte of a file's content in the disk below it, and has the kernel forget the cached pages.
func (x *node) rotSector(file string, content []byte) error {
	if err := shell("sync -f %s", x.mount); err != nil {
		return err
	}
	disk, err := os.ReadFile(x.diskImage)
	if err != nil {
		return err
	}
	at := bytes.Index(disk, content)
	if at < 0 {
		return errors.New("the content isn't on the disk")
	}
	if err := flipByte(x.diskImage, int64(at)); err != nil {
		return err
	}
	cached, err := os.Open(file)
	if err != nil {
		return err
	}
	defer func() { _ = cached.Close() }()
	const dontNeed = 4 // POSIX_FADV_DONTNEED
	if _, _, errno := syscall.Syscall6(syscall.SYS_FADVISE64, cached.Fd(), 0, 0, dontNeed, 0, 0); errno != 0 {
		return errno
	}
	return nil
}

func rottenState(w *workload) {
	img, err := w.put(w.cluster.nodes[0], "team/app", "1", 1000)
	if !w.must(err) || !w.converge(readyTimeout) {
		return
	}
	x := w.leader()
	body := x.getManifest(requestTimeout, "team/app", "1").body
	w.must(x.Kill())
	file := x.DataDir + "/state.db"
	data, err := os.ReadFile(file)
	if !w.must(err) {
		return
	}
	changed := bytes.ReplaceAll(data, body, bytes.Replace(body, []byte(`"note":"`), []byte(`"note":"x`), 1)[:len(body)])
	if bytes.Equal(changed, data) {
		w.violate("the manifest isn't in the state file as it was pushed")
	}
	w.must(errors.Join(os.WriteFile(file, changed, 0o600), x.Start(), x.ready(readyTimeout)))
	_, err = x.pier("cluster", "transfer", x.Name)
	victim := w.others(x)[0]
	w.must(errors.Join(err, victim.wipe()))
	if !w.settle() {
		return
	}
	for _, y := range []*node{x, victim} {
		for _, reference := range []string{"1", img.digest.String()} {
			if a := y.getManifest(requestTimeout, "team/app", reference); !a.serves(img.digest) {
				w.violate("%s serves %.19s as %s; the manifest was damaged on %s", y.Name, reference, a, x.Name)
			}
		}
	}
}

// longPause stops nodes for longer than a write to the log may take.
func longPause(w *workload) {
	w.underLoad(12, func() {
		for i := range 4 {
			paused := w.cluster.nodes
			if i%2 == 0 {
				paused = []*node{w.leader()}
			}
			w.must(each(paused, (*node).freeze))
			w.cluster.pause(11 * time.Second)
			w.must(each(paused, (*node).thaw))
			w.cluster.pause(4 * time.Second)
			w.checkCrashes()
		}
	})
	if w.settle() {
		w.check(true)
	}
}

func fullOfManifests(w *workload) {
	x := w.cluster.nodes[0]
	img, err := w.put(x, "team/app", "keep", 1000)
	for err == nil {
		_, err = w.put(w.pick(), "team/app", "fill", 8_000_000)
	}
	if img == nil {
		w.must(err)
		return
	}
	report("the disks are full: %.200s", err)
	padding := strings.Repeat("x", 3<<20)
	accepted, refused := 0, 0
	for i := 0; refused < 20 && i < 200; i++ {
		a := w.cluster.nodes[i%3].putManifest("team/app", fmt.Sprint("big", i),
			manifestOf(fmt.Sprint(i, padding), img.blobs...))
		if a.hasStatus(201) {
			accepted++
		} else {
			refused++
		}
	}
	report("%d manifests of 3 MiB were accepted, %d refused", accepted, refused)
	w.checkCrashes()
	w.must(errors.Join(each(w.cluster.nodes, (*node).Stop), each(w.cluster.nodes, (*node).Start)))
	for _, y := range w.cluster.nodes {
		for a := (response{}); !a.serves(img.blobs[1].digest); w.cluster.pause(200 * time.Millisecond) {
			if a = y.getBlob(requestTimeout, "team/app", img.blobs[1].digest); time.Since(w.began) > 5*time.Minute {
				w.violate("restarted with a full disk, %s serves nothing: %s; %s", y.Name, a, y.LastLines(1))
				break
			}
		}
	}
	if a := x.delete("team/app", "manifests/fill"); !a.hasStatus(202) {
		w.violate("an image can't be deleted from full disks: %s", a)
	}
}

func lostBlob(w *workload) {
	x := w.others(w.leader())[0]
	b := newBlob(1, 20_000_000)
	if a := upload(func() *node { return x }, "team/app", b); !a.hasStatus(201) {
		w.violate("upload: %s", a)
		return
	}
	w.must(x.wipe())
	if w.settle() {
		if a := x.do(requestTimeout, "HEAD", "/v2/team/app/blobs/"+b.digest.String(), nil); !a.hasStatus(404) {
			w.violate("a blob without a copy: %s", a)
		}
	}
}

// halfPushed cuts the power of all nodes right after some layers. The client then pushes as clients do: it sends the
// layers that a HEAD doesn't find, and the manifest. The image must survive another cut right after that.
func halfPushed(w *workload) {
	x := w.leader()
	cut := func() bool { return w.must(powerCut(len(w.cluster.nodes))(w)) && w.must(x.ready(readyTimeout)) }
	img := &trackedImage{repo: "team/app", blobs: []blob{w.randomBlob(), w.randomBlob(), w.randomBlob()}}
	for _, b := range img.blobs {
		if a := upload(func() *node { return x }, img.repo, b); !a.hasStatus(201) {
			w.violate("upload: %s", a)
		}
	}
	if !cut() {
		return
	}
	for _, b := range img.blobs {
		if a := x.do(pushTimeout, "HEAD", "/v2/team/app/blobs/"+b.digest.String(), nil); a.hasStatus(404) {
			report("a layer was lost, and is sent again")
			w.uploadWithRetries(img, b)
		}
	}
	if a := x.putManifest(img.repo, "v1", manifestOf("", img.blobs...)); !a.hasStatus(201) {
		w.violate("the manifest after a power cut: %s", a)
	}
	if !cut() {
		return
	}
	for _, b := range img.blobs {
		if a := x.getBlob(pushTimeout, img.repo, b.digest); !a.serves(b.digest) {
			w.violate("a layer of an acknowledged image: %s", a)
		}
	}
}

func newVoter(w *workload) {
	leader := w.leader()
	back, lost := w.others(leader)[0], w.others(leader)[1]
	if _, err := back.pier("cluster", "leave"); !w.must(err) {
		return
	}
	back.ExpectEnd()
	w.must(errors.Join(back.wipe(), back.ready(readyTimeout)))
	for healthy := false; !healthy; w.cluster.pause(100 * time.Millisecond) {
		s, err := leader.status()
		if healthy = err == nil && s.Healthy; time.Since(w.began) > 2*time.Minute {
			w.violate("the cluster doesn't become healthy: %+v, %v", s, err)
			return
		}
	}
	w.must(errors.Join(lost.Kill(), shell("rm -rf %s", lost.DataDir)))
	if err := leader.ready(time.Minute); err != nil {
		w.violate("status said healthy, one of three disks is lost, and the cluster takes no pushes: %v", err)
	}
	w.must(lost.Start())
	w.settle()
}

// awayNodes pushes while two of five nodes have been away for long. Every minority that may hold the copies loses its
// disks.
func awayNodes(w *workload) {
	leader := w.leader()
	rest := w.others(leader)
	away, slow := rest[:2], rest[3]
	w.must(each(away, (*node).Kill))
	w.must(slow.Stop())
	slow.Args = append(slow.Args, "--replication-rate", "1MB")
	w.must(errors.Join(slow.Start(), slow.ready(readyTimeout)))
	w.cluster.pause(15 * time.Second) // beyond --repair-delay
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
	w.must(each(holders, func(x *node) error { return errors.Join(x.Kill(), shell("rm -rf %s", x.DataDir)) }))
	report("two of five nodes lose their disks; the others come back")
	w.must(each(away, (*node).Start))
	for _, x := range w.others(holders...) {
		if err := x.ready(time.Minute); err != nil {
			w.violate("a majority is there and takes no pushes: %v", err)
		}
		if a := x.getBlob(time.Minute, "team/app", layer); !a.serves(layer) {
			w.violate("LOST: %s lacks a layer of an acknowledged push: %s", x.Name, a)
		}
	}
}

// breakages are things that happen to the files of a node that doesn't run, as shell commands in its data directory.
func breakages() [][2]string {
	const half = "truncate -s $(($(stat -c %%s %[1]s)/2)) %[1]s"
	const zero = "dd if=/dev/zero of=%s bs=4096 seek=4 count=3 conv=notrunc status=none"
	return [][2]string{
		{"no state file", "rm state.db"}, {"no Raft log", "rm raft.db"}, {"no identity", "rm node.json"},
		{"an empty state file", "truncate -s 0 state.db"}, {"an empty Raft log", "truncate -s 0 raft.db"},
		{"an empty identity", "truncate -s 0 node.json"},
		{"half of the state file", fmt.Sprintf(half, "state.db")}, {"half of the Raft log", fmt.Sprintf(half, "raft.db")},
		{"an old state file", "cp ../copy/state.db state.db"}, {"an old Raft log", "cp ../copy/raft.db raft.db"},
		{"zeros in the state file", fmt.Sprintf(zero, "state.db")}, {"zeros in the Raft log", fmt.Sprintf(zero, "raft.db")},
		{"no journal", "rm raft.db-journal"}, {"an old journal", "cp ../copy/raft.db-journal raft.db-journal"},
		{"zeros in the journal", fmt.Sprintf(zero, "raft.db-journal")},
	}
}

// brokenFiles starts a node with each breakage. It may refuse to start and say why. It must not panic, serve what is
// wrong, or harm the others.
func brokenFiles(w *workload) {
	x := w.others(w.leader())[0]
	var images []*trackedImage
	push := func(n int) bool {
		for range n {
			img, err := w.put(w.others(x)[0], "team/app", fmt.Sprint("t", len(images)%5), 2000)
			if !w.must(err) {
				return false
			}
			images = append(images, img)
		}
		return true
	}
	for _, b := range breakages() {
		if !push(10) || !w.converge(readyTimeout) {
			return
		}
		w.must(errors.Join(x.Kill(), shell("rm -rf %[2]s && cp -a %[1]s %[2]s", x.DataDir, x.snapshotDir()), x.Start(),
			x.ready(readyTimeout)))
		if !push(10) || !w.converge(readyTimeout) {
			return
		}
		w.must(errors.Join(x.Kill(), shell("cd %s && %s", x.DataDir, b[1])))
		if !push(3) {
			return
		}
		w.must(x.Start())
		err := x.ready(12 * time.Second)
		if text := x.panicked(); text != "" {
			w.violate("%s: %s panics: %s", b[0], x.Name, text)
		}
		x.ExpectEnd()
		if err != nil {
			report("%s: %s refuses: %.400s", b[0], x.Name, x.LastLines(1))
			w.must(x.wipe())
		} else {
			report("%s: %s goes on", b[0], x.Name)
		}
		if !w.settle() {
			return
		}
		for _, img := range images {
			if a := x.getManifest(requestTimeout, "team/app", img.digest.String()); !a.serves(img.digest) {
				w.violate("%s: LOST at %s: %s: %s", b[0], x.Name, img.digest, a)
			}
		}
	}
}

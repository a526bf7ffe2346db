//go:build e2e

package upgrade

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	bolt "go.etcd.io/bbolt"

	"pier/cluster/raftlog"
	"pier/cmd/pier/datadir"
	"pier/test/kit/ports"
	"pier/test/kit/process"
	"pier/test/kit/wait"
)

// recording is a cluster that an earlier release has written. Its directory is stored in testdata/clusters, so that the
// tests needn't build that release.
type recording struct {
	name    string
	release release
	nodes   int
	// write uses the running cluster, and stops it. dir contains the nodes' data directories. An error means that the
	// nodes have stopped at an unsuitable moment, so that another attempt may succeed.
	write func(t *testing.T, dir string, nodes []*process.Node) error
}

// open unpacks the recording into a new directory. It returns that directory and the nodes, which it doesn't start. The
// nodes get the binary p, new addresses, and the flags of their hosts. With -update, open first records a missing one.
func (r recording) open(t *testing.T, p program, hosts ...process.Host) (dir string, nodes []*process.Node) {
	t.Helper()

	archive := filepath.Join("testdata", "clusters", r.name+".tar.gz")
	if _, err := os.Stat(archive); err != nil && *update {
		r.record(t, archive)
	}

	dir = t.TempDir()
	unpack(t, archive, dir)

	c, err := process.New(process.Config{Binary: p.path, Dir: dir, Nodes: r.nodes, Hosts: hosts})
	must(t, err)
	stopAtCleanup(t, c)

	for _, n := range c.Nodes {
		adoptFiles(t, n.DataDir)
	}
	return dir, c.Nodes
}

func (r recording) record(t *testing.T, archive string) {
	// No test listens on this IP address, so no later run can mistake another cluster for the recorded one.
	address := func() string { return strings.Replace(ports.Address(t), "127.0.0.1", "127.0.0.77", 1) }

	var dir string
	wait.Until(t, 10*time.Minute, "the cluster stops at a suitable moment", func() error {
		var hosts []process.Host
		for range r.nodes {
			hosts = append(hosts, process.Host{Listen: ports.Address(t), ClusterListen: address()})
		}

		dir = t.TempDir()
		return r.write(t, dir, buildRelease(t, r.release).start(t, dir, r.nodes, hosts...).Nodes)
	})

	// A node creates its spare file again, which only reserves space.
	must(t, os.MkdirAll(filepath.Dir(archive), 0o755))
	_, err := output(exec.Command("tar", "-c", "-z", "--sparse", "--numeric-owner", "--sort=name",
		"--exclude=./n?.log", "--exclude=./n?/spare", "-f", archive, "-C", dir, "."))
	must(t, err)
}

// adoptFiles makes a node take its unpacked files for the ones that it has written. It would otherwise notice from
// their inodes that they are copies, and start like a node with a restored disk instead of an upgraded one.
func adoptFiles(t *testing.T, dataDir string) {
	t.Helper()

	path := filepath.Join(dataDir, "node.json")
	var identity map[string]any
	readJSON(t, path, &identity)

	for field, file := range map[string]string{"file": path, "log": filepath.Join(dataDir, "raft.db")} {
		info, err := os.Stat(file)
		must(t, err)
		identity[field] = fmt.Sprint(info.Sys().(*syscall.Stat_t).Ino)
	}
	writeJSON(t, path, identity)
}

func readJSON(t *testing.T, path string, into any) {
	t.Helper()

	encoded, err := os.ReadFile(path)
	must(t, errors.Join(err, json.Unmarshal(encoded, into)))
}

func writeJSON(t *testing.T, path string, value any) {
	t.Helper()

	encoded, err := json.Marshal(value)
	must(t, errors.Join(err, os.WriteFile(path, encoded, 0o600)))
}

// acknowledged is what a killed cluster had confirmed to its clients.
type acknowledged struct {
	RobotSecret string
	// Images maps the tags of the repository team/app to the IDs of their images, and BackedUp lists those that the backup
	// has too.
	Images   map[string]string
	BackedUp []string
	// Discarded is the ID of the image whose tag "discarded" is in the trash.
	Discarded string
	// Replaced is the digest of the image that kept/app:latest pointed at first, and Mirrored that of the mirrored image.
	Replaced, Mirrored string
}

const (
	acknowledgedFile = "acknowledged.json"
	backupDir        = "backup"
)

// writeAndKill stores each ordinary kind of record, makes a backup, and kills the nodes while clients push.
// backupCommand is the release's spelling of `backup create`.
func writeAndKill(backupCommand string) func(*testing.T, string, []*process.Node) error {
	return func(t *testing.T, dir string, nodes []*process.Node) error {
		n := nodes[0]
		robot := login{"ci", configure(t, n, "http://127.0.0.1:1/hook")}
		acked := acknowledged{RobotSecret: robot.secret, Images: make(map[string]string)}

		for _, tag := range []string{"v1", "discarded"} {
			img, id, err := newImage()
			must(t, err)
			must(t, repeat(t.Context(), func(ctx context.Context) error { return robot.push(ctx, n, tag, img) }))
			acked.Images[tag] = id
		}

		robot.wantStatus(t, n, http.StatusAccepted, "DELETE /v2/team/app/manifests/discarded")
		acked.Discarded = acked.Images["discarded"]
		delete(acked.Images, "discarded")

		acked.Replaced = robot.pushForDigest(t, n, "kept/app:latest")
		robot.pushForDigest(t, n, "kept/app:latest")
		mirrorImage(t, n)
		acked.Mirrored = robot.wantImage(t, n, "vendor.example.org/db:stable")

		change(t, n, "", backupCommand+" "+filepath.Join(dir, backupDir))
		acked.BackedUp = slices.Sorted(maps.Keys(acked.Images))

		maps.Copy(acked.Images, killDuringPushes(t, nodes, robot))
		writeJSON(t, filepath.Join(dir, acknowledgedFile), acked)
		return checkInterrupted(t, nodes)
	}
}

// killDuringPushes kills the last node, and a few pushes later the others. It returns the acknowledged images.
func killDuringPushes(t *testing.T, nodes []*process.Node, robot login) map[string]string {
	ctx, stopPushing := context.WithCancel(t.Context())
	defer stopPushing()

	survivors, last := nodes[:len(nodes)-1], nodes[len(nodes)-1]
	pushed := make(chan struct{}, 1)
	awaitPushes := func(count int) {
		for range count {
			<-pushed
		}
	}

	var pushers []*pusher
	var pushing sync.WaitGroup
	for i := range 4 {
		p := newPusher(fmt.Sprint("client", i), robot.push)
		pushers = append(pushers, p)

		pushing.Go(func() {
			for p.pushNext(ctx, survivors...) == nil {
				select {
				case pushed <- struct{}{}:
				default:
				}
			}
		})
	}

	awaitPushes(6)
	must(t, last.Kill())
	awaitPushes(6)

	for _, n := range survivors {
		must(t, n.Kill())
	}
	stopPushing()
	pushing.Wait()

	images := make(map[string]string)
	for _, p := range pushers {
		maps.Copy(images, p.images)
	}
	return images
}

// checkInterrupted returns an error unless the states of stopped nodes end at different indexes, and some of their logs
// have entries beyond those.
func checkInterrupted(t *testing.T, nodes []*process.Node) error {
	t.Helper()

	distinct := make(map[uint64]bool)
	var unapplied uint64
	for _, n := range nodes {
		applied, logged := readIndexes(t, n.DataDir)
		t.Logf("%s has applied %d of %d log entries", n.Name, applied, logged)

		distinct[applied] = true
		unapplied += logged - applied
	}

	if len(distinct) < len(nodes) || unapplied == 0 {
		return fmt.Errorf("the nodes have %d different indexes and %d unapplied entries, want %d and some",
			len(distinct), unapplied, len(nodes))
	}
	return nil
}

// readIndexes returns the last index in a stopped node's state and in its log. It reads copies of those files, because
// opening a log changes it.
func readIndexes(t *testing.T, dataDir string) (applied, logged uint64) {
	t.Helper()

	dir := t.TempDir()
	_, err := output(exec.Command("cp", "-a", dataDir+"/.", dir))
	must(t, err)

	state, err := bolt.Open(filepath.Join(dir, datadir.StateFile), 0o600, nil)
	must(t, err)
	must(t, state.View(func(tx *bolt.Tx) error {
		applied = binary.BigEndian.Uint64(tx.Bucket([]byte("meta")).Get([]byte("applied")))
		return nil
	}))
	must(t, state.Close())

	noSnapshot := func() (index, term uint64) { return 0, 0 }
	log, err := raftlog.Open(raftlog.Config{Path: filepath.Join(dir, "raft.db"), Snapshot: noSnapshot})
	must(t, err)
	logged, err = log.LastIndex()
	must(t, errors.Join(err, log.Close()))

	return applied, logged
}

// startAll starts nodes, and waits until they accept pushes.
func startAll(t *testing.T, nodes ...*process.Node) {
	t.Helper()

	for _, n := range nodes {
		must(t, n.Start())
	}
	for _, n := range nodes {
		wait.Until(t, waitTimeout, n.Name+" accepts pushes", func() error { return n.CheckReady(t.Context()) })
	}
}

// stopAll stops the nodes cleanly. It has the form of recording.write.
func stopAll(t *testing.T, _ string, nodes []*process.Node) error {
	t.Helper()

	for _, n := range nodes {
		must(t, n.Stop())
	}
	return nil
}

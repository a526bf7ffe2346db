package promises

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	bolt "go.etcd.io/bbolt"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/cmd/pier/doctor"
	"pier/cmd/pier/repair"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// fsck reports each kind of damage to a stopped node's files, and nothing about a healthy node. If it advises to
// recover the node, that repairs the damage.
func TestFsckReportsEachKindOfDamage(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartConfigured(t, 1, func(x *harness.Node, cfg *config.Config) {
			cfg.ClusterSecretFile = ""
		})
		img := harness.NewImage("team/app", "1", 100_000)
		c.Must(c.Nodes[0].Push(img))
		x := c.Nodes[0]
		x.Stop()

		state := func(change func(tx *bolt.Tx) error) func(dir string) error {
			return func(dir string) error {
				db, err := bolt.Open(filepath.Join(dir, "state.db"), 0o600, nil)
				c.Must(err)
				defer func() { c.Must(db.Close()) }()
				return db.Update(change)
			}
		}

		first := func(tx *bolt.Tx, bucket string) (b *bolt.Bucket, k, v []byte) {
			b = tx.Bucket([]byte(bucket))
			k, v = b.Cursor().First()
			return b, k, append([]byte(nil), v...)
		}

		remove := func(bucket string) func(dir string) error {
			return state(func(tx *bolt.Tx) error {
				b, k, _ := first(tx, bucket)
				return b.Delete(k)
			})
		}

		layer, err := filepath.Rel(x.Dir, x.BlobPath(img.AnyBlob()))
		c.Must(err)

		for _, test := range []struct {
			name, check, level string
			damage             func(dir string) error
		}{
			{"nothing", "", "", func(string) error { return nil }},
			{"lost manifest", "state", client.LevelProblem, remove("manifests")},
			{"lost layer in the state", "state", client.LevelProblem, remove("blobs")},
			{"lost order of tags", "state", client.LevelProblem, remove("moves")},
			{"damaged manifest", "state", client.LevelProblem, state(func(tx *bolt.Tx) error {
				b, k, v := first(tx, "bodies")
				v[len(v)/2] ^= 1
				return b.Put(k, v)
			})},
			{"lost state", "state", client.LevelProblem, removeFile("state.db")},
			{"short state", "state", client.LevelProblem, truncateFile("state.db", 5000)},
			{"damaged layer", "layers", client.LevelProblem, corruptByte(layer, 0.5)},
			{"short layer", "layers", client.LevelProblem, truncateFile(layer, 7)},
			{"lost layer", "layers", client.LevelWarning, removeFile(layer)},
			{"damaged identity", "cluster", client.LevelProblem, corruptByte("node.json", 0)},
			{"lost identity", "cluster", client.LevelProblem, removeFile("node.json")},
			{"damaged log", "cluster", client.LevelProblem, truncateFile("raft.db", 9000)},
			{"lost log", "cluster", client.LevelProblem, removeFile("raft.db")},
			{"damaged journal", "cluster", client.LevelProblem, corruptByte("raft.db-journal", 0)},
			{"lost journal", "cluster", client.LevelProblem, removeFile("raft.db-journal")},
		} {
			dir := filepath.Join(t.TempDir(), "copy")
			c.Must(os.CopyFS(dir, os.DirFS(x.Dir)))
			c.Must(test.damage(dir))

			found := runFsck(t, test.name, dir)
			reported := false
			for _, f := range found {
				if f.Level != client.LevelOK && (string(f.Check) != test.check || f.Level != test.level) {
					t.Errorf("%s: fsck reported %+v, want only the check %q at level %q", test.name, f, test.check, test.level)
				}
				reported = reported || f.Level != client.LevelOK
			}

			if reported != (test.check != "") {
				t.Errorf("%s: fsck findings = %+v, want damage reported: %t", test.name, found, test.check != "")
			}

			if slices.ContainsFunc(found, func(f client.Finding) bool { return strings.Contains(f.Remedy, "cluster recover") }) {
				wantRepaired(t, test.name, dir)
			}
		}

		x.Start()
		c.WaitReady()
	})
}

// removeFile returns a function that deletes the named file from a data directory.
func removeFile(name string) func(dir string) error {
	return func(dir string) error { return os.Remove(filepath.Join(dir, name)) }
}

// truncateFile returns a function that truncates the named file in a data directory.
func truncateFile(name string, size int64) func(dir string) error {
	return func(dir string) error { return os.Truncate(filepath.Join(dir, name), size) }
}

// corruptByte returns a function that inverts one byte of the named file. at is a fraction of the file's size.
func corruptByte(name string, at float64) func(dir string) error {
	return func(dir string) error {
		data, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return err
		}
		data[int(at*float64(len(data)))] ^= 0xff
		return os.WriteFile(filepath.Join(dir, name), data, 0o600)
	}
}

// wantRepaired recovers a node, and checks that fsck then finds no damage.
func wantRepaired(t *testing.T, name, dir string) {
	t.Helper()
	if _, err := repair.Recover(dir, repair.Accept{}); err != nil {
		t.Errorf("%s: the recovery that fsck advises failed: %v", name, err)
	}
	found := runFsck(t, name, dir)
	if slices.ContainsFunc(found, func(f client.Finding) bool { return f.Level != client.LevelOK }) {
		t.Errorf("%s: fsck findings after the recovery = %+v, want no damage", name, found)
	}
}

// runFsck returns the findings of fsck for a data directory.
func runFsck(t *testing.T, name, dir string) []client.Finding {
	t.Helper()
	found, err := doctor.Fsck(t.Context(), dir, func(_, _ int64, _ string) {})
	if err != nil {
		t.Errorf("%s: fsck failed: %v", name, err)
	}
	return found
}

package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"
)

func open(t testing.TB, path string) *State {
	t.Helper()
	s, err := Open(Config{Path: path, Fatal: func(err error) { t.Error(err) }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

// stopping opens a state, and returns the error with which it stops.
func stopping(t *testing.T, path string) (*State, *error) {
	t.Helper()
	fatal := new(error)
	s, err := Open(Config{Path: path, Fatal: func(err error) { *fatal = err }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s, fatal
}

func configure(s *State) {
	s.StoreConfiguration(1, raft.Configuration{Servers: []raft.Server{{ID: "n1", Address: "a:1"}}})
}

// do applies a command and returns its answer.
func do(t testing.TB, s *State, c Command) (Answer, error) {
	t.Helper()
	data, err := Encode(CommandID{}, c)
	if err != nil {
		t.Fatal(err)
	}
	index := s.AppliedIndex() + 1
	l := &raft.Log{Index: index, Term: 1, Type: raft.LogCommand, Data: data,
		AppendedAt: time.UnixMilli(int64(1e12 + index))}
	return DecodeAnswer(s.Apply(l).([]byte))
}

func must(t testing.TB, s *State, c Command) Answer {
	t.Helper()
	a, err := do(t, s, c)
	if err != nil {
		t.Fatalf("%T: %v", c, err)
	}
	return a
}

func checkWhole(t *testing.T, s *State) {
	t.Helper()
	if err := s.Check(); err != nil {
		t.Error(err)
	}
}

func blobDigest(i int) digest.Digest { return digest.FromString(fmt.Sprintf("blob %d", i)) }

func image(repo Repo, blobs []digest.Digest, subject digest.Digest, tags ...Tag) PutManifest {
	var b bytes.Buffer
	fmt.Fprintf(&b, `{"schemaVersion":2,"mediaType":%q,"config":{"mediaType":"c","digest":%q,"size":1},"layers":[`,
		TypeOCIManifest, blobs[0])
	for i, d := range blobs[1:] {
		if i > 0 {
			b.WriteByte(',')
		}
		fmt.Fprintf(&b, `{"mediaType":"l","digest":%q,"size":1}`, d)
	}
	b.WriteByte(']')
	if subject != "" {
		fmt.Fprintf(&b, `,"subject":{"mediaType":"m","digest":%q,"size":1},"annotations":{"b":"2","a":"1"}`, subject)
	}
	b.WriteByte('}')
	return PutManifest{Repo: repo, Digest: digest.FromBytes(b.Bytes()), MediaType: TypeOCIManifest, Body: b.Bytes(),
		Tags: tags}
}

// content returns all of the file except Raft's position.
func content(t testing.TB, s *State) map[string]string {
	t.Helper()
	if err := s.Commit(); err != nil && !errors.Is(err, ErrHalted) {
		t.Fatal(err)
	}
	out := map[string]string{}
	err := s.view(func(tx *bolt.Tx) error {
		for _, name := range slices.Concat(sharedBuckets, repoBuckets) {
			err := tx.Bucket(name).ForEach(func(k, _ []byte) error {
				out[string(name)+"/"+string(k)] = string(valueOf(tx, name, k))
				return nil
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func compare(t *testing.T, how string, want, got map[string]string) {
	t.Helper()
	for k, v := range want {
		if got[k] != v {
			t.Errorf("%s: %q is %q, not %q", how, k, got[k], v)
		}
	}
	for k := range got {
		if _, ok := want[k]; !ok {
			t.Errorf("%s: unexpected key %q", how, k)
		}
	}
}

// push links blobs and stores an image that has them.
func push(t *testing.T, s *State, r Repo, list []int, subject digest.Digest, tags ...Tag) digest.Digest {
	t.Helper()
	var parts []digest.Digest
	for _, i := range list {
		parts = append(parts, blobDigest(i))
		must(t, s, LinkBlob{Repo: r, Digest: blobDigest(i), Size: 1 << (i % 10)})
	}
	m := image(r, parts, subject, tags...)
	must(t, s, m)
	return m.Digest
}

// pass lets hours pass, and sweeps as the leader does.
func pass(t *testing.T, s *State, hours int) {
	t.Helper()
	for range hours {
		hour, err := s.Hour()
		if err != nil {
			t.Fatal(err)
		}
		for more := true; more; {
			more = must(t, s, Sweep{Hour: hour + 1}).(SweepAnswer).More
		}
	}
	checkWhole(t, s)
}

// blobs returns which of the blobs 0 to 9 a repository has.
func blobs(t *testing.T, s *State, r Repo) []int {
	t.Helper()
	var out []int
	for i := range 10 {
		if _, err := s.Blob(r, blobDigest(i)); err == nil {
			out = append(out, i)
		} else if !errors.Is(err, ErrBlobUnknown) {
			t.Fatal(err)
		}
	}
	return out
}

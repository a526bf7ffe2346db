package fsm

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"

	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// history generates a random Raft log. It uses only even indexes, so that a test can insert retried commands at the odd
// ones.
type history struct {
	rnd  *rand.Rand
	logs []*raft.Log
	put  []digest.Digest // manifests that were proposed
	hour uint32
	who  uint64 // the index of the last command about permissions
	seq  map[model.NodeID]*CommandID
}

func newHistory(seed uint64, n int) *history {
	h := &history{
		rnd: rand.New(rand.NewPCG(seed, 1)), seq: map[model.NodeID]*CommandID{"n1": {Node: "n1"}, "n2": {Node: "n2"}},
	}

	for range n {
		node := one(h, model.NodeID("n1"), "n2")
		c := asProposed(h.command(node))
		if h.rnd.IntN(3) == 0 {
			c = Guarded{Access: one(h, h.who, h.who, 0), Command: c}
		}

		id := h.seq[node]
		h.add(id, c)

		if h.rnd.IntN(30) == 0 { // Occasionally let a day pass with nothing but hourly sweeps.
			for range uploadLease + 2 {
				h.hour++
				h.add(id, firstBatch(Sweep{Hour: h.hour}))
			}
		}

		if h.rnd.IntN(20) == 0 { // After a restart, the sequence numbers start over.
			*id = CommandID{Node: node, Epoch: id.Epoch + 1}
		}
		if h.rnd.IntN(20) == 0 {
			h.configuration()
		}
	}

	return h
}

// one returns one of the values at random.
func one[T any](h *history, of ...T) T { return of[h.rnd.IntN(len(of))] }

func (h *history) add(id *CommandID, c Command) {
	id.Seq++
	id.Done = max(id.Seq, 4) - 4
	data, err := Encode(*id, c)
	if err != nil {
		panic(err) // Encode fails only for an unregistered command type.
	}
	h.log(raft.LogCommand, data)
}

func (h *history) configuration() {
	h.log(raft.LogConfiguration, raft.EncodeConfiguration(raft.Configuration{
		Servers: []raft.Server{{ID: "n1", Address: raft.ServerAddress(fmt.Sprintf("a:%d", h.rnd.IntN(3)))}},
	}))
}

// next returns the index of the next entry.
func (h *history) next() uint64 { return uint64(2*len(h.logs) + 2) }

// log adds an entry. Its time stamp is up to five seconds off, as after a change of the leader.
func (h *history) log(kind raft.LogType, data []byte) {
	i := h.next()
	stamp := time.UnixMilli(int64(1e12 + i*1000 - h.rnd.Uint64N(5000)))
	h.logs = append(h.logs, &raft.Log{Index: i, Term: 1 + i/40, Type: kind, Data: data, AppendedAt: stamp})
}

// command returns a random command. Commands share a few names, so that many succeed, but some are deliberately
// invalid.
func (h *history) command(node model.NodeID) Command {
	repo := one(h, oci.Repo("a"), "b", "a/b")
	tag := one(h, oci.Tag("t"), "u", oci.Tag("sha256-"+blobDigest(0).Encoded()))
	blob := blobDigest(h.rnd.IntN(4))

	switch h.rnd.IntN(22) {
	case 0, 1, 2:
		return LinkBlob{Repo: repo, Digest: blob, Size: 1, Origin: node}
	case 3:
		return MountBlob{Repo: repo, From: one(h, oci.Repo(""), "a"), Digest: blob}
	case 4, 5, 6, 7, 8:
		return h.manifest(repo, blob, tag)
	case 9:
		return DeleteTags{Repo: repo, Tags: []TagAt{{Tag: tag}, {Tag: "v"}}}
	case 10:
		return DeleteBlob{Repo: repo, Digest: blob}
	case 11:
		if len(h.put) > 0 {
			return DeleteManifest{Repo: repo, Digest: one(h, h.put...)}
		}
		return DeleteManifest{Repo: repo, Digest: blob}
	case 12:
		return one(h, []Command{
			BootNode{ID: node, Epoch: uint64(h.rnd.IntN(3)), Nonce: "x"}, ForgetNode{ID: node},
			MarkNode{ID: node, Away: true}, MarkNode{ID: node, Draining: true},
		}...)
	case 13:
		hash := []byte{byte(h.rnd.IntN(2))}
		return one(h, []Command{CreateInvite{Hash: hash, Lifetime: h.rnd.Uint64N(120000)},
			RedeemInvite{Hash: hash}}...)
	case 14:
		return SetSetting{Key: one(h, "k", "l"), Value: one(h, "", "1", "2")}
	case 15, 16:
		h.who = h.next()
		return h.access()
	}

	if h.rnd.IntN(2) == 0 {
		return h.maintenanceCommand(repo, tag)
	}
	return one(h, invalidCommands()...)
}

// maintenanceCommand generates a command that deletes, restores, renames or sweeps.
func (h *history) maintenanceCommand(repo oci.Repo, tag oci.Tag) Command {
	other := one(h, oci.Repo("a"), "b", "a/b", "c")
	m := blobDigest(0)
	if len(h.put) > 0 {
		m = one(h, h.put...)
	}
	return one(h, []Command{
		RestoreManifest{
			Repo: repo, Digest: m, Tags: one(h, nil, []oci.Tag{tag}, []oci.Tag{"v", tag}), Replace: h.rnd.IntN(2) == 0,
		},
		RestoreManifest{Repo: repo, Digest: m},
		DeleteRepository{Repo: repo}, RestoreRepository{Repo: repo, As: other}, RenameRepository{Repo: repo, To: other},
		Renew{Uses: []Use{{Repo: repo, Digest: m, Pull: true}, {Repo: repo, Digest: blobDigest(1), Blob: true}}},
		h.batchSometimes(Sweep{Before: h.next(), Repo: one(h, "", repo), Trash: h.rnd.IntN(2) == 0}),
		PutPolicy{Policy: Policy{Pattern: one(h, "**", "a/**", "a"), Undo: one(h, uint32(0), 3),
			Quota: one(h, int64(0), 5*EntrySize), Immutable: one(h, nil, pattern.NewTagList("v"))},
			Unset: one(h, nil, []string{"undo", "quota", "immutable"})},
		DeletePolicy{Pattern: "**"}, Hold{Hours: uint32(h.rnd.IntN(3)), Backup: "a"},
	}...)
}

// batchSometimes turns every second sweep into a SweepBatch. It draws no random number, which would change the
// histories of the recorded seeds.
func (h *history) batchSometimes(sweep Sweep) Command {
	if len(h.logs)%2 == 0 {
		return sweep
	}

	return SweepBatch{Sweep: sweep, Size: 3}
}

// access returns a random command that changes accounts, grants or documents. Its expected generation is zero or a
// random log index, so it only sometimes matches the record's.
func (h *history) access() Command {
	name, was := one(h, "p", "q"), one(h, 0, 0, uint64(2*h.rnd.IntN(len(h.logs)+1)))
	grant := Grant{Subject: one(h, name, SubjectAnonymous, SubjectGroup+"g"), Right: one(h, "pull", "push"),
		Pattern: one(h, "a", "**")}
	kind := one(h, KindACME, KindProvider, KindTrust)
	return one(h, []Command{
		PutPrincipal{Principal: Principal{Name: name, Robot: h.rnd.IntN(2) == 0, Groups: []string{"g"}}, Expected: was},
		DeletePrincipal{Name: name}, ChangeGroup{Group: "g", Members: []string{name}, Remove: true},
		PutGrant{Grant: grant}, PutGrant{Grant: grant}, DeleteGrant{Grant: grant},
		PutDocument{Document: Document{Kind: kind, Name: name, Body: []byte(name)}, Expected: was,
			Overwrite: h.rnd.IntN(2) == 0},
		DeleteDocument{Kind: kind, Name: name, Expected: was},
		PutPrincipal{Principal: Principal{Name: name, Robot: true}, Grants: []Grant{
			{Subject: name, Right: "pull", Pattern: "a"}, {Subject: one(h, name, "p"), Right: "push", Pattern: "b"},
		}},
		SetSetting{Key: SettingAccess, Value: one(h, AccessOn, AccessOpen)},
	}...)
}

func (h *history) manifest(repo oci.Repo, blob digest.Digest, tag oci.Tag) Command {
	var p PutManifest
	switch h.rnd.IntN(6) {
	case 0:
		p = image(repo, []digest.Digest{blob}, blobDigest(0))
	case 1: // the same bytes under three types
		body := fmt.Appendf(nil, `{"schemaVersion":2,"config":{"mediaType":"c","digest":%q,"size":1},`+
			`"subject":{"digest":%q}}`, blob,
			blobDigest(0))
		p = PutManifest{Repo: repo, Digest: digest.FromBytes(body), Body: body,
			MediaType: one(h, oci.TypeOCIManifest, oci.TypeDockerManifest, "x/y")}
	case 2:
		var list []string
		for range h.rnd.IntN(3) {
			if len(h.put) > 0 {
				list = append(list, fmt.Sprintf(`{"digest":%q,"size":1,"artifactType":%q}`, one(h, h.put...),
					one(h, "", "x/y")))
			}
		}
		body := fmt.Appendf(nil, `{"schemaVersion":2,"manifests":[%s]}`, strings.Join(list, ","))
		p = PutManifest{Repo: repo, Digest: digest.FromBytes(body), Body: body,
			MediaType: one(h, oci.TypeOCIIndex, oci.TypeOCIIndex, oci.TypeDockerList, "x/y")}
	default:
		p = image(repo, []digest.Digest{blob, blobDigest(h.rnd.IntN(4))}, "")
	}

	if p.Tags = []oci.Tag{tag}; h.rnd.IntN(4) == 0 {
		p.Tags = one(h, nil, []oci.Tag{"v", tag}, []oci.Tag{tag, tag})
	}
	if h.rnd.IntN(8) == 0 {
		p.If = Condition{Absent: true}
	}

	h.put = append(h.put, p.Digest)
	return p
}

// invalidCommands returns commands that must be refused. An entry that can't be applied would stop every node for good.
func invalidCommands() []Command {
	long := strings.Repeat("x", 40000)
	return []Command{
		BootNode{}, BootNode{ID: "a\x00b"}, BootNode{ID: model.NodeID(long)}, ForgetNode{}, MarkNode{ID: model.NodeID(long)},
		CreateInvite{}, CreateInvite{Hash: []byte(long)}, RedeemInvite{}, SetSetting{Value: "v"},
		SetSetting{Key: long, Value: "v"},
		LinkBlob{Repo: "A", Digest: blobDigest(0)}, LinkBlob{Repo: "a", Digest: "sha256:0"},
		LinkBlob{Repo: "a", Digest: blobDigest(0), Size: -1},
		MountBlob{Repo: "a", From: oci.Repo(long), Digest: blobDigest(9)}, DeleteBlob{}, DeleteTags{},
		DeleteTags{Repo: "a", Tags: []TagAt{{Tag: oci.Tag(long)}, {}}}, DeleteRepository{}, RenameRepository{},
		RenameRepository{Repo: "a", To: "A"}, RestoreRepository{}, RestoreManifest{}, Renew{}, Renew{Uses: []Use{{}}},
		Sweep{}, Sweep{Hour: 1 << 31}, PutPolicy{}, PutPolicy{Policy: Policy{Pattern: "A/**"}}, DeletePolicy{},
		RestoreManifest{Repo: "a", Digest: blobDigest(0), Tags: []oci.Tag{"", "\x00"}},
		DeleteManifest{Digest: digest.Digest(long)}, PutManifest{}, PutManifest{Repo: "a", Digest: blobDigest(0),
			Body: []byte("{}")},
		PutPrincipal{}, PutPrincipal{Principal: Principal{Name: "p"}, Grants: []Grant{{}}}, PutGrant{}, DeleteGrant{},
		DeletePrincipal{},
		PutManifest{Repo: "a", Digest: digest.FromString("{}"), MediaType: "x/y", Body: []byte("{}"),
			Tags: []oci.Tag{"", "\x00"}},
		PutPrincipal{}, PutPrincipal{Principal: Principal{Name: long}}, DeletePrincipal{}, DeletePrincipal{Name: long},
		PutGrant{}, DeleteGrant{}, ChangeGroup{}, ChangeGroup{Group: "g", Members: []string{"", long}},
		PutGrant{Grant: Grant{Subject: SubjectAnonymous, Right: "pull", Pattern: long}},
		DeleteGrant{Grant: Grant{Pattern: long}},
		PutDocument{}, PutDocument{Document: Document{Kind: "k", Name: long}},
		PutDocument{Document: Document{Kind: "a\x00b", Name: "n"}},
		PutDocument{Document: Document{Kind: "k", Name: "n", Body: make([]byte, maxDocument+1)}}, DeleteDocument{},
		DeleteDocument{Name: long},
	}
}

// repeated returns the log with copies of earlier commands inserted at random, as if nodes had retried commands whose
// responses were lost.
func (h *history) repeated() []*raft.Log {
	var out []*raft.Log
	for i, l := range h.logs {
		out = append(out, l)
		if again := *h.logs[h.rnd.IntN(i+1)]; again.Type == raft.LogCommand && h.rnd.IntN(2) == 0 {
			again.Index, again.Term = l.Index+1, l.Term
			out = append(out, &again)
		}
	}
	return out
}

// FuzzHistory checks that a log gives the same content however it is applied: at once, with a snapshot in the middle,
// with repeated commands, and in other batches.
func FuzzHistory(f *testing.F) {
	for i := range uint64(8) {
		f.Add(i, uint8(100), uint8(17*i))
	}
	f.Add(uint64(50563), uint8(108), uint8(9)) // pushes a manifest again with a type that references fewer blobs
	f.Fuzz(func(t *testing.T, seed uint64, length, cut uint8) {
		n := int(length)%120 + 2
		checkHistory(t, newHistory(seed, n), Level, cut)
		checkHistory(t, newFullHistory(seed, Level, n/3+5), 1, cut) // This log has the old commands and the upgrades too.
	})
}

// checkHistory applies a log in several ways to states that begin at the given level, and compares the results.
// cut selects the position of the snapshot.
func checkHistory(t *testing.T, h *history, level int, cut uint8) {
	logs := h.logs
	at := int(cut) * len(logs) / 256
	dir := t.TempDir()
	straight := openAtLevel(t, filepath.Join(dir, "straight"), level)
	configure(straight)
	for _, l := range logs {
		straight.Apply(l)
	}
	want := content(t, straight)
	checkConsistent(t, straight)
	checkEvents(t, straight)

	batched := openAtLevel(t, filepath.Join(dir, "batched"), level)
	configure(batched)
	for done := 0; done < len(logs); {
		next := min(done+1+h.rnd.IntN(10), len(logs))
		batched.ApplyBatch(logs[done/2 : next]) // Entries that were already applied are skipped.
		done = next
		if done%3 == 0 { // Commit only occasionally, so that several batches share a transaction.
			if err := batched.Commit(); err != nil {
				t.Fatal(err)
			}
		}
	}
	compare(t, "batched", want, content(t, batched))

	restored := openAtLevel(t, filepath.Join(dir, "restored"), level)
	first := openAtLevel(t, filepath.Join(dir, "first"), level)
	configure(first)
	first.ApplyBatch(logs[:at])
	if err := first.Commit(); err != nil {
		t.Fatal(err)
	}
	_, data := snapshotOf(t, first)
	if err := install(restored, data); err != nil {
		t.Fatal(err)
	}
	restored.ApplyBatch(logs[at:])
	compare(t, "restored", want, content(t, restored))

	repeated := openAtLevel(t, filepath.Join(dir, "repeated"), level)
	configure(repeated)
	repeated.ApplyBatch(h.repeated())
	got := content(t, repeated)
	for _, m := range []map[string]string{got, want} {
		delete(m, string(tableMeta)+"/"+string(keyApplied))  // the last entry may be a repetition
		delete(m, string(tableMeta)+"/"+string(keyChecksum)) // the checksum covers the applied index
	}
	compare(t, "repeated", want, got)
}

func TestFromMillisConvertsTimestampsAndKeepsZero(t *testing.T) {
	if !FromMillis(uint64(0)).IsZero() || !FromMillis(int64(1_000_000)).Equal(time.UnixMilli(1_000_000)) {
		t.Error("FromMillis is wrong: want the zero time for 0, and the result of time.UnixMilli otherwise")
	}
}

// An interrupted `pier trash empty` leaves a repository half removed, which `pier storage fsck` must not report as
// damage.
func TestCheckAcceptsAPartlyRemovedRepository(t *testing.T) {
	for seed := range uint64(4) {
		s := open(t, filepath.Join(t.TempDir(), "state"))
		configure(s)

		h := newHistory(seed, 80)
		id := h.seq["n1"]
		for _, repo := range []oci.Repo{"a", "b", "a/b"} {
			h.add(id, DeleteRepository{Repo: repo, Force: true})
		}
		s.ApplyBatch(h.logs)

		for range 40 {
			h.add(id, SweepBatch{Sweep: Sweep{Before: h.next(), Trash: true}, Size: 1})
			s.Apply(h.logs[len(h.logs)-1])

			if err := s.Check(); err != nil {
				t.Errorf("seed %d: Check between two sweep batches = %v, want a consistent state", seed, err)
				break
			}
		}
	}
}

package cluster

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"uuid"

	"pier/internal/boltfile"
	"pier/internal/disk"
	"pier/internal/model"
)

// These are the files that this package keeps in the data directory.
const (
	identityFile = "node.json"
	addressFile  = "addresses.json"
	logFile      = "raft.db"
	secretFile   = "cluster.secret"
)

// boot identifies one start of a node. Epoch is incremented at every start, and Nonce is chosen at random.
type boot struct {
	Epoch uint64 `json:"epoch"`
	Nonce string `json:"nonce"`
}

// maxFormerBoots is the number of earlier boots that the identity file remembers.
const maxFormerBoots = 256

// bootHistory lists the boots that a node's disk remembers. The node sends it to its peers, which use it to detect
// that the disk is an old copy.
//
// Epochs alone wouldn't be enough for that: an old copy counts its own starts, and soon passes the epoch that the peers
// know. This is why each boot also has a nonce.
type bootHistory struct {
	boot
	Former       []string // the nonces of earlier boots
	OutdatedDisk bool     // whether the node already knows that its disk is outdated
	Address      string   // the cluster address at which the node is running
}

// identity is everything that a node must remember about itself apart from its Raft log. All fields are stored in one
// file, so that they change atomically.
type identity struct {
	// ID is the node's ID. It may be empty until the first start; see chooseID.
	ID    model.NodeID `json:"id"`
	Phase phase        `json:"phase"`
	Boot  boot         `json:"boot"`
	// IDChecksum is the CRC-32 of ID. With a damaged ID, the node would run, but no peer would recognize it. Versions up
	// to 0.3.0 leave it out.
	IDChecksum uint32 `json:"id_checksum,omitempty"`
	// FormerBoots holds the nonces of earlier boots, oldest first.
	FormerBoots []string `json:"former_boots,omitempty"`
	// Restored is true if the node was created from a backup.
	Restored bool `json:"restored,omitempty"`

	// Log is the fileID of the Raft log. If a different file takes the log's place, votes and entries may be missing.
	Log string `json:"log,omitempty"`
	// File is the fileID of the identity file itself. While the Raft log grows, the node regularly replaces the identity
	// file, which changes its fileID. A restored copy therefore doesn't match, even if it overwrote the file in place.
	File string `json:"file,omitempty"`
	// Fault explains why the disk is outdated. It is set only in phaseOutdated.
	Fault string `json:"fault,omitempty"`
	// VotesAfter is the latest term for which this disk may have lost a vote. The node votes only in later terms.
	VotesAfter uint64 `json:"votes_after,omitempty"`
	// Applied is a log index that the state has reached before. See disk_progress.go.
	Applied uint64 `json:"applied,omitempty"`
	// ReplayTo is a log index that a rewound state has to reach again. See state_replay.go.
	ReplayTo uint64 `json:"replay_to,omitempty"`
	// Seen holds the latest known boot of each peer, so that this node can detect when a peer's disk is outdated.
	Seen map[model.NodeID]boot `json:"seen,omitempty"`

	// BootstrapVote is the node that this node has chosen to form the cluster. Once set, it never changes.
	BootstrapVote model.NodeID `json:"bootstrap_vote,omitempty"`
	// Peers holds the members' addresses. They are kept when the node is reset, so that it can find its cluster again.
	Peers []string `json:"peers,omitempty"`
	// Join is the value of Config.Join at the last start. WantsOthers uses it to find newly added addresses.
	Join []string `json:"join,omitempty"`

	// Members holds the nodes in the last committed Raft configuration that this node has seen.
	Members map[model.NodeID]bool `json:"members,omitempty"`
	// MembersIndex is the log index of the configuration that Members was taken from.
	MembersIndex uint64 `json:"members_index,omitempty"`
	// Removed holds the former members. This node rejects them forever, which is safe because IDs are never reused.
	Removed map[model.NodeID]bool `json:"removed,omitempty"`

	// Disputes holds the voters whose state differs from this node's, for as long as no majority agrees with this node.
	Disputes []model.NodeID `json:"disputes,omitempty"`

	// copied is true if the identity was loaded from a copy of its file, which is detected because the file's ID
	// differs from File.
	copied bool
}

// advance moves the node to the phase that follows e, and clears Fault unless the disk is still outdated.
func (id *identity) advance(e event) {
	id.Phase = id.Phase.after(e)
	if !id.outdated() {
		id.Fault = ""
	}
}

// setOutdated moves the node to phaseOutdated. If a fault is already recorded, that fault is kept.
func (id *identity) setOutdated(fault string) {
	id.Fault = cmp.Or(id.Fault, fault)
	id.advance(eventOutdated)
}

// successor returns the identity of the new node that takes over this data directory after the event e. The new
// identity inherits the peers' addresses, and has no ID yet.
func (id identity) successor(e event) identity {
	return identity{Phase: id.Phase.after(e), Peers: id.Peers}
}

func (id identity) outdated() bool { return id.Phase == phaseOutdated }

// wasMember reports whether this node has been part of a committed configuration, in which case it must have a Raft
// log. For a recovered node, the result is false until checkOnlyCluster has succeeded once.
func (id identity) wasMember() bool { return len(id.Members) > 0 }

// mayForm reports whether this node is allowed to form a new cluster.
func (id identity) mayForm() bool {
	if id.Phase == phaseNew {
		return true
	}

	// Only new nodes cast a bootstrap vote, so a node that has cast one may carry on even if its disk is outdated.
	return id.outdated() && id.BootstrapVote != "" && !id.wasMember()
}

// chooseID gives the node a fresh ID at every start until the node has cast a bootstrap vote or stored log entries.
// Until then no other node relies on the ID, and the disk may be one of several clones. An ID that Join assigned is
// kept for the first start.
func (id *identity) chooseID(hasEntries bool) {
	isNew := id.Phase == phaseNew || id.Phase == phaseJoining
	uncommitted := isNew && !hasEntries && id.BootstrapVote == ""
	startedBefore := id.Boot.Epoch > 0

	if id.ID == "" || (uncommitted && startedBefore) {
		*id = identity{ID: model.NodeID(uuid.New().String()), Phase: id.Phase, Peers: id.Peers}
	}
}

// nextBoot assigns an epoch and a nonce to this start, and remembers the nonce of the previous start.
func (id *identity) nextBoot() {
	if id.Boot.Nonce != "" {
		id.FormerBoots = append(id.FormerBoots, id.Boot.Nonce)
		excess := max(0, len(id.FormerBoots)-maxFormerBoots)
		id.FormerBoots = slices.Clone(id.FormerBoots[excess:])
	}

	id.Boot = boot{Epoch: id.Boot.Epoch + 1, Nonce: uuid.New().String()}
}

// isPlausible reports whether a decoded identity is one that a node could have written.
func (id identity) isPlausible() bool {
	knownPhase := id.Phase.after(eventLeft) == phaseLeft // Every valid phase leads to phaseLeft.
	awaitsFirstStart := id.File != "" && id.Boot.Epoch == 0
	hasIntactID := id.IDChecksum == 0 || id.IDChecksum == crc32.ChecksumIEEE([]byte(id.ID))

	return knownPhase && hasIntactID && (id.ID != "" || awaitsFirstStart)
}

// loadIdentity reads the identity file in dir. If the file doesn't exist, it returns the identity of a new node. If the
// file is unreadable or damaged, it returns the identity of a new node along with the error.
func loadIdentity(dir string) (identity, error) {
	path := filepath.Join(dir, identityFile)
	fresh := identity{Phase: phaseNew}

	data, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return fresh, nil
	}
	if err != nil {
		return fresh, fmt.Errorf("read the node's identity: %w", err)
	}

	var id identity
	err = json.Unmarshal(data, &id)
	id.Phase = cmp.Or(id.Phase, phaseNew)
	if err != nil || !id.isPlausible() {
		return fresh, fmt.Errorf("the node's identity file %s is damaged: restore it; otherwise, %s",
			identityFile, RepairAdvice)
	}

	file, err := fileID(path)
	id.copied = id.File != "" && !sameFile(id.File, file)
	return id, err
}

// writeIdentity atomically replaces the identity file in dir. It stores the new file's own fileID in the file.
func writeIdentity(dir string, id identity) error {
	err := disk.WriteFile(filepath.Join(dir, identityFile), func(f *os.File) error {
		file, err := fileID(f.Name())
		if err != nil {
			return err
		}

		id.File = file
		id.IDChecksum = crc32.ChecksumIEEE([]byte(id.ID))
		return json.NewEncoder(f).Encode(id)
	})
	if err != nil {
		return fmt.Errorf("write the node's identity: %w", err)
	}

	return nil
}

// identityStore keeps this node's identity in memory and on disk. It is safe for concurrent use.
type identityStore struct {
	dir      string
	makeRoom func(wait bool) bool

	// writing serializes updates. It is separate from mu so that readers never wait for the disk.
	writing sync.Mutex

	mu      sync.Mutex
	current identity // Its maps are shared with readers, so they are replaced instead of modified.
	removed bool     // whether a member has told this node that it was removed
}

func (s *identityStore) get() identity {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current
}

// boots returns the boot history that this node, running at address, announces to its peers.
func (s *identityStore) boots(address string) bootHistory {
	id := s.get()
	return bootHistory{boot: id.Boot, Former: id.FormerBoots, OutdatedDisk: id.outdated(), Address: address}
}

// isRemoved reports whether this node was removed from the cluster.
func (s *identityStore) isRemoved() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.removed
}

// wasRemoved reports whether the peer with the given ID was removed from the cluster.
func (s *identityStore) wasRemoved(id model.NodeID) bool { return s.get().Removed[id] }

// save writes the current identity to disk.
func (s *identityStore) save() error {
	return s.update(func(*identity) {})
}

// update applies edit to a copy of the identity and writes the result to disk. The change takes effect only if the
// write succeeds.
func (s *identityStore) update(edit func(*identity)) error {
	s.writing.Lock()
	defer s.writing.Unlock()

	next := s.get()
	next.Seen = maps.Clone(next.Seen)
	if next.Seen == nil {
		next.Seen = make(map[model.NodeID]boot)
	}
	next.Removed = maps.Clone(next.Removed)
	if next.Removed == nil {
		next.Removed = make(map[model.NodeID]bool)
	}

	edit(&next)

	err := writeIdentity(s.dir, next)
	for boltfile.IsFull(err) && s.makeRoom(false) {
		err = writeIdentity(s.dir, next)
	}
	if err != nil {
		return err
	}

	s.mu.Lock()
	s.current = next
	s.mu.Unlock()

	return nil
}

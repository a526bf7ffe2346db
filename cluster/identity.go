package cluster

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/google/uuid"

	"pier/internal/boltfile"
	"pier/internal/disk"
	"pier/internal/model"
)

const (
	identityFile = "node.json"
	addressFile  = "addresses.json"
	logFile      = "raft.db"
	secretFile   = "cluster.secret"
)

// boot is one start of a node. Epoch counts the starts, and Nonce is random.
type boot struct {
	Epoch uint64 `json:"epoch"`
	Nonce string `json:"nonce"`
}

// maxFormerBoots bounds the former boots that a disk remembers.
const maxFormerBoots = 256

// bootHistory is what a disk remembers of its node's boots. The epochs alone don't show that a disk is an old copy: the
// copy counts its own starts, and soon passes the epoch that other nodes know. So each boot also has a nonce.
type bootHistory struct {
	boot
	Former       []string // nonces
	OutdatedDisk bool     // the node knows that its disk is outdated
	Address      string   // where the node runs
}

// identity is what a node must remember besides its log. The fields are in one file, so that they change together.
type identity struct {
	ID    model.NodeID `json:"id"` // may be empty until the first start, see chooseID
	Phase phase        `json:"phase"`
	Boot  boot         `json:"boot"`
	// FormerBoots are the nonces of earlier boots, the newest last.
	FormerBoots []string `json:"former_boots,omitempty"`
	// Log is the fileID of the raft log. Another file in its place may lack votes and entries.
	Log string `json:"log,omitempty"`
	// File is the fileID of this identity's own file. The file is replaced regularly while the raft log grows, and gets
	// a new fileID each time. So File doesn't match if an old copy is restored, even in place.
	File string `json:"file,omitempty"`
	// Fault says why the disk is outdated. It is set only in phaseOutdated.
	Fault string `json:"fault,omitempty"`
	// VotesAfter is the newest term in which this disk may lack a vote.
	VotesAfter uint64 `json:"votes_after,omitempty"`
	// Seen are the newest known boots of other nodes. With them, this node recognizes another node's outdated disk.
	Seen map[model.NodeID]boot `json:"seen,omitempty"`
	// BootstrapVote is the node that this node has voted for to form the cluster. It never changes.
	BootstrapVote model.NodeID `json:"bootstrap_vote,omitempty"`
	// Peers are the addresses of the members. The node looks for its cluster there, also after Forget.
	Peers []string `json:"peers,omitempty"`
	// Join is the setting join at the last start, see Dissolve.
	Join []string `json:"join,omitempty"`
	// Members are the nodes of the last committed configuration that this node saw.
	Members map[model.NodeID]bool `json:"members,omitempty"`
	// MembersIndex is the index of that configuration.
	MembersIndex uint64 `json:"members_index,omitempty"`
	// Removed are former members. They are refused for ever, since an ID is never used again.
	Removed map[model.NodeID]bool `json:"removed,omitempty"`

	copied bool // File didn't match when the identity was read
}

// advance changes the phase.
func (id *identity) advance(e event) {
	if id.Phase = id.Phase.after(e); !id.outdated() {
		id.Fault = ""
	}
}

// setOutdated changes the phase to phaseOutdated. It keeps the first fault.
func (id *identity) setOutdated(fault string) {
	id.Fault = cmp.Or(id.Fault, fault)
	id.advance(eventOutdated)
}

// successor returns the identity of a new node that replaces this one on its disk. It has no ID yet.
func (id identity) successor(e event) identity {
	return identity{Phase: id.Phase.after(e), Peers: id.Peers}
}

func (id identity) outdated() bool { return id.Phase == phaseOutdated }

// wasMember reports whether this node was in a committed configuration. Then it must have a log. A recovered node
// wasn't until it has looked for another cluster once.
func (id identity) wasMember() bool { return len(id.Members) > 0 }

// mayForm reports whether this node may form a cluster. Only new nodes give a bootstrap vote, so a node that has given
// one may go on even if its disk is outdated.
func (id identity) mayForm() bool {
	return id.Phase == phaseNew || id.outdated() && id.BootstrapVote != "" && !id.wasMember()
}

// chooseID gives a node a new ID at each start until it has a bootstrap vote or entries. Such a node has promised
// nothing, and its disk may be one of several clones. Only the ID that an invite has given lasts for one start.
func (id *identity) chooseID(hasEntries bool) {
	unbound := !hasEntries && id.BootstrapVote == "" && (id.Phase == phaseNew || id.Phase == phaseJoining)
	if id.ID == "" || unbound && id.Boot.Epoch > 0 {
		*id = identity{ID: model.NodeID(uuid.NewString()), Phase: id.Phase, Peers: id.Peers}
	}
}

// nextBoot gives this start an epoch and a nonce, and remembers the nonce of the previous start.
func (id *identity) nextBoot() {
	if id.Boot.Nonce != "" {
		id.FormerBoots = append(id.FormerBoots, id.Boot.Nonce)
		id.FormerBoots = slices.Clone(id.FormerBoots[max(0, len(id.FormerBoots)-maxFormerBoots):])
	}
	id.Boot = boot{Epoch: id.Boot.Epoch + 1, Nonce: uuid.NewString()}
}

// loadIdentity reads the identity. A directory without one is that of a new node. So is the identity that is returned
// with an error.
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
	known := id.Phase.after(eventLeft) == phaseLeft // every phase can end so
	if err != nil || !known || id.ID == "" && (id.File == "" || id.Boot.Epoch > 0) {
		return fresh, fmt.Errorf("the node's identity %s is damaged: restore it, or, %s", identityFile, Repair)
	}
	file, err := fileID(path)
	id.copied = id.File != "" && !sameFile(id.File, file)
	return id, err
}

func writeIdentity(dir string, id identity) error {
	err := disk.WriteFile(filepath.Join(dir, identityFile), func(f *os.File) (err error) {
		if id.File, err = fileID(f.Name()); err != nil {
			return err
		}
		return json.NewEncoder(f).Encode(id)
	})
	if err != nil {
		return fmt.Errorf("write the node's identity: %w", err)
	}
	return nil
}

// identityStore is this node's identity, in memory and on disk. Safe for concurrent use.
type identityStore struct {
	dir      string
	makeRoom func(wait bool) bool

	writing sync.Mutex // held while current changes, which takes as long as the disk needs
	mu      sync.Mutex
	current identity // its maps are never changed, only replaced
	removed bool     // a member has said that this node was removed
}

func (s *identityStore) get() identity {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current
}

func (s *identityStore) boots(address string) bootHistory {
	id := s.get()
	return bootHistory{boot: id.Boot, Former: id.FormerBoots, OutdatedDisk: id.outdated(), Address: address}
}

// isRemoved reports whether this node was removed.
func (s *identityStore) isRemoved() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.removed
}

// wasRemoved reports whether another node was removed.
func (s *identityStore) wasRemoved(id model.NodeID) bool { return s.get().Removed[id] }

// update changes the identity durably, or not at all.
func (s *identityStore) update(edit func(*identity)) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	next := s.get()
	next.Seen, next.Removed = maps.Clone(next.Seen), maps.Clone(next.Removed)
	if next.Seen == nil {
		next.Seen = make(map[model.NodeID]boot)
	}
	if next.Removed == nil {
		next.Removed = make(map[model.NodeID]bool)
	}
	edit(&next)
	err := writeIdentity(s.dir, next)
	for boltfile.IsFull(err) && s.makeRoom(false) {
		err = writeIdentity(s.dir, next)
	}
	if err == nil {
		s.mu.Lock()
		s.current = next
		s.mu.Unlock()
	}
	return err
}

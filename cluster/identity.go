package cluster

import (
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
	ID   model.NodeID `json:"id"`
	Boot boot         `json:"boot"`
	// FormerBoots are the nonces of earlier boots, the newest last.
	FormerBoots []string `json:"former_boots,omitempty"`
	// Log is the fileID of the raft log. Another file in its place may lack votes and entries.
	Log string `json:"log,omitempty"`
	// File is the fileID of this identity's own file. The file is replaced regularly while the raft log grows, and gets
	// a new fileID each time. So File doesn't match if an old copy is restored, even in place.
	File string `json:"file,omitempty"`
	// OutdatedDisk is set when this disk may lack votes and entries, see outdated_disk.go.
	OutdatedDisk bool `json:"outdated_disk,omitempty"`
	// VotesAfter is the newest term in which this disk may lack a vote.
	VotesAfter uint64 `json:"votes_after,omitempty"`
	// Seen are the newest known boots of other nodes. With them, this node recognizes another node's outdated disk.
	Seen map[model.NodeID]boot `json:"seen,omitempty"`
	// BootstrapVote is the node that this node has voted for to form the cluster. It never changes.
	BootstrapVote model.NodeID `json:"bootstrap_vote,omitempty"`
	// Peers are the addresses of the members. The node looks for its cluster there, also after Forget.
	Peers []string `json:"peers,omitempty"`
	// JoinOnly is set when this node must join a cluster and never form one: a new cluster has no users, and would be
	// open to everyone.
	JoinOnly bool `json:"join_only,omitempty"`
	// Recovered is set from Recover until another node has joined. Until then, the operator may also have recovered
	// another node, so this node looks for another cluster at each start.
	Recovered bool `json:"recovered,omitempty"`
	// Member is set when this node was in a committed configuration. Then it must have a log.
	Member bool `json:"member,omitempty"`
	// Members are the nodes of the last committed configuration that this node saw.
	Members map[model.NodeID]bool `json:"members,omitempty"`
	// MembersIndex is the index of that configuration.
	MembersIndex uint64 `json:"members_index,omitempty"`
	// Removed are former members. They are refused for ever, since an ID is never used again.
	Removed map[model.NodeID]bool `json:"removed,omitempty"`
	// Left is set when the node left its cluster or was removed, or was recovered and found another cluster running. It
	// can't start again until Forget or Recover.
	Left bool `json:"left,omitempty"`
}

// nextBoot gives this start an epoch and a nonce, and remembers the nonce of the previous start.
func (id *identity) nextBoot() {
	if id.Boot.Nonce != "" {
		id.FormerBoots = append(id.FormerBoots, id.Boot.Nonce)
		id.FormerBoots = slices.Clone(id.FormerBoots[max(0, len(id.FormerBoots)-maxFormerBoots):])
	}
	id.Boot = boot{Epoch: id.Boot.Epoch + 1, Nonce: uuid.NewString()}
}

// loadIdentity reads the identity. A directory without one gets a new ID.
func loadIdentity(dir string) (identity, error) {
	path := filepath.Join(dir, identityFile)
	data, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return identity{ID: model.NodeID(uuid.NewString())}, nil
	}
	if err != nil {
		return identity{}, fmt.Errorf("read the node's identity: %w", err)
	}
	var id identity
	if err := json.Unmarshal(data, &id); err != nil || id.ID == "" {
		return identity{}, fmt.Errorf("the node's identity %s is damaged: restore it, or, %s", identityFile, Repair)
	}
	file, err := fileID(path)
	id.OutdatedDisk = id.OutdatedDisk || id.File != "" && !sameFile(id.File, file)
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
	return bootHistory{boot: id.Boot, Former: id.FormerBoots, OutdatedDisk: id.OutdatedDisk, Address: address}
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

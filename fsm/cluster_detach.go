package fsm

import (
	"math"

	"github.com/hashicorp/raft"
	bolt "go.etcd.io/bbolt"
)

// Detach prepares the state for disaster recovery, by making the given server the only member of a new cluster. It
// removes the old cluster's ID, nodes, invites and backup holds, and pauses its bucket. Images, users, permissions,
// policies and the progress of a secret rotation remain. Detach returns the Raft term of the last applied entry.
//
// Detach bypasses the log, so call it only while Raft isn't running. It fails if the state file can't be written.
func (m *Machine) Detach(server raft.Server) (term uint64, err error) {
	cfg := raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{server}})

	err = m.updateOffline(func(w *writer) {
		term = readNumber(w.tx, keyTerm)
		applied := readNumber(w.tx, keyApplied)

		for _, table := range [][]byte{tableNodes, tableSenders, tableAnswers, tableInvites} {
			for _, k := range keysBelow[string](w.tx, table, nil, math.MaxInt) {
				w.del(table, []byte(k))
			}
		}

		w.put(tableMeta, keyConfiguration, append(number(applied), cfg...))
		w.del(tableMeta, keyHolds)
		w.del(tableSettings, []byte(SettingClusterID))
		w.pauseBucket()
		w.startsChecksum = m.cfg.IgnoreChecksum
	})

	return term, err
}

// updateOffline changes the state without a log entry.
func (m *Machine) updateOffline(update func(*writer)) error {
	return m.db.Update(func(tx *bolt.Tx) error {
		w := &writer{tx: tx}
		update(w)
		return w.storeChecksum()
	})
}

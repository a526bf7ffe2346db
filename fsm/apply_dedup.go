package fsm

import (
	"bytes"
	"slices"

	"pier/internal/model"
)

// resultLog deduplicates commands. It stores the result of each command until the proposing node no longer needs it,
// and returns that result if the command appears in the log again. The scheme comes from RIFL (SOSP 2015).
type resultLog struct {
	*writer
	// senders caches the sender records, so that each is written only once, at the end of the transaction.
	senders map[model.NodeID]*sender
}

func (l resultLog) store() {
	for id, proposer := range l.senders {
		l.putRecord(tableSenders, []byte(id), proposer)
	}
}

// sender is what the state remembers about a node that proposes commands.
type sender struct {
	// Epoch is the highest CommandID.Epoch among the node's commands. It increases each time the node starts.
	Epoch uint64
	// Done is the sequence number up to which the node no longer needs the results of its commands.
	Done uint64
}

func (l resultLog) sender(id model.NodeID) *sender {
	proposer := l.senders[id]
	if proposer == nil {
		proposer = &sender{}
		l.getRecord(tableSenders, []byte(id), proposer)
		l.senders[id] = proposer
	}

	return proposer
}

func resultKey(id CommandID) []byte {
	return slices.Concat(prefix(string(id.Node)), number(id.Epoch), number(id.Seq))
}

// find returns the stored result if a command is a duplicate, and nil if it is new. It returns ErrStale if the node has
// restarted or given up since it proposed the command, because applying the command now could undo a newer change.
func (l resultLog) find(id CommandID) ([]byte, error) {
	if id.Node == "" {
		return nil, nil
	}
	if err := checkID(string(id.Node)); err != nil {
		return nil, err
	}

	proposer := l.sender(id.Node)
	if id.Epoch < proposer.Epoch {
		return nil, ErrStale
	}

	if result := l.get(tableAnswers, resultKey(id)); result != nil {
		return bytes.Clone(result), nil
	}

	if id.Epoch == proposer.Epoch && id.Seq <= proposer.Done {
		return nil, ErrStale
	}

	return nil, nil
}

// remember stores the result of a command, and removes the results that the proposing node no longer needs.
func (l resultLog) remember(id CommandID, result []byte) error {
	if id.Node == "" {
		return nil
	}

	proposer := l.sender(id.Node)
	if id.Epoch > proposer.Epoch {
		l.forget(id.Node, id.Epoch, 0)
		*proposer = sender{Epoch: id.Epoch}
	}
	if id.Done > proposer.Done {
		l.forget(id.Node, id.Epoch, id.Done+1)
		proposer.Done = id.Done
	}

	l.put(tableAnswers, resultKey(id), result)
	return l.err
}

// forget removes the results of the commands that a node proposed before the given epoch and sequence number.
func (l resultLog) forget(node model.NodeID, epoch, seq uint64) {
	start := prefix(string(node))
	end := slices.Concat(start, number(epoch), number(seq))

	var obsolete [][]byte
	cursor := l.tx.Bucket(tableAnswers).Cursor()
	for k, _ := cursor.Seek(start); k != nil && bytes.Compare(k, end) < 0; k, _ = cursor.Next() {
		obsolete = append(obsolete, k)
	}

	for _, k := range obsolete {
		l.del(tableAnswers, k)
	}
}

package fsm

import (
	"bytes"
	"slices"

	"pier/internal/model"
)

// resultLog recognizes repeated commands, and has their first answers.
type resultLog struct {
	*writer
	senders map[model.NodeID]*sender // written once, at the end of the batch
}

func (a resultLog) store() {
	for id, p := range a.senders {
		a.putRecord(bucketSenders, []byte(id), p)
	}
}

// sender is what the state remembers about a node that proposes commands: its boot epoch, and the last command number
// up to which the node needs no more answers. This is the scheme of RIFL (SOSP 2015).
type sender struct {
	Epoch, Done uint64
}

func (a resultLog) sender(id model.NodeID) *sender {
	p := a.senders[id]
	if p == nil {
		p = &sender{}
		a.getRecord(bucketSenders, []byte(id), p)
		a.senders[id] = p
	}
	return p
}

func resultKey(id CommandID) []byte {
	return append(prefix(string(id.Node)), append(number(id.Epoch), number(id.Seq)...)...)
}

// find returns the answer of a repeated command, or nil for a new one. It refuses a command from an earlier
// boot of the node, and a command that the node no longer waits for: applying it now could undo a newer change.
func (a resultLog) find(id CommandID) ([]byte, error) {
	if id.Node == "" {
		return nil, nil
	}
	if err := checkID(string(id.Node)); err != nil {
		return nil, err
	}
	p := a.sender(id.Node)
	if id.Epoch < p.Epoch {
		return nil, ErrStale
	}
	if known := a.get(bucketAnswers, resultKey(id)); known != nil {
		return bytes.Clone(known), nil
	}
	if id.Epoch == p.Epoch && id.Seq <= p.Done {
		return nil, ErrStale
	}
	return nil, nil
}

// remember stores the answer until the node no longer needs it.
func (a resultLog) remember(id CommandID, answer []byte) error {
	if id.Node == "" {
		return nil
	}
	p := a.sender(id.Node)
	if id.Epoch > p.Epoch {
		a.forget(id.Node, append(number(id.Epoch), number(0)...))
		*p = sender{Epoch: id.Epoch}
	}
	if id.Done > p.Done {
		a.forget(id.Node, append(number(id.Epoch), number(id.Done+1)...))
		p.Done = id.Done
	}
	a.put(bucketAnswers, resultKey(id), answer)
	return a.err
}

// forget removes a node's answers before an epoch and sequence number.
func (a resultLog) forget(node model.NodeID, before []byte) {
	p := prefix(string(node))
	end := slices.Concat(p, before)
	var old [][]byte
	cur := a.tx.Bucket(bucketAnswers).Cursor()
	for k, _ := cur.Seek(p); k != nil && bytes.Compare(k, end) < 0; k, _ = cur.Next() {
		old = append(old, k)
	}
	for _, k := range old {
		a.del(bucketAnswers, k)
	}
}

package fsm

import (
	"bytes"
	"slices"
)

// sender is what the state remembers about a node that proposes commands: its boot epoch, and the last command number
// up to which the node needs no more answers. This is the scheme of RIFL (SOSP 2015).
type sender struct {
	Epoch, Done uint64
}

func (c *change) sender(id NodeID) *sender {
	p := c.senders[id]
	if p == nil {
		p = &sender{}
		c.record(bucketSenders, []byte(id), p)
		c.senders[id] = p
	}
	return p
}

func answerKey(id CommandID) []byte {
	return append(prefix(string(id.Node)), append(number(id.Epoch), number(id.Seq)...)...)
}

// rememberedAnswer returns the answer of a repeated command, or nil for a new one. It refuses a command from an earlier
// boot of the node, and a command that the node no longer waits for: applying it now could undo a newer change.
func (c *change) rememberedAnswer(id CommandID) ([]byte, error) {
	if id.Node == "" {
		return nil, nil
	}
	if err := checkID(string(id.Node)); err != nil {
		return nil, err
	}
	p := c.sender(id.Node)
	if id.Epoch < p.Epoch {
		return nil, ErrStale
	}
	if known := c.get(bucketAnswers, answerKey(id)); known != nil {
		return bytes.Clone(known), nil
	}
	if id.Epoch == p.Epoch && id.Seq <= p.Done {
		return nil, ErrStale
	}
	return nil, nil
}

// rememberAnswer stores the answer until the node no longer needs it.
func (c *change) rememberAnswer(id CommandID, answer []byte) error {
	if id.Node == "" {
		return nil
	}
	p := c.sender(id.Node)
	if id.Epoch > p.Epoch {
		c.forgetAnswers(id.Node, append(number(id.Epoch), number(0)...))
		*p = sender{Epoch: id.Epoch}
	}
	if id.Done > p.Done {
		c.forgetAnswers(id.Node, append(number(id.Epoch), number(id.Done+1)...))
		p.Done = id.Done
	}
	c.put(bucketAnswers, answerKey(id), answer)
	return c.err
}

// forgetAnswers removes a node's answers before an epoch and sequence number.
func (c *change) forgetAnswers(node NodeID, before []byte) {
	p := prefix(string(node))
	end := slices.Concat(p, before)
	var old [][]byte
	cur := c.tx.Bucket(bucketAnswers).Cursor()
	for k, _ := cur.Seek(p); k != nil && bytes.Compare(k, end) < 0; k, _ = cur.Next() {
		old = append(old, k)
	}
	for _, k := range old {
		c.del(bucketAnswers, k)
	}
}

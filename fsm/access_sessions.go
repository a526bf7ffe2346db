package fsm

import (
	"encoding/binary"
	"slices"
)

// maxEndedSessions is how many logouts of one account the state remembers individually.
const maxEndedSessions = 256

// EndSession records that an account has logged out of one session, and leaves its other sessions and its personal
// tokens valid. The command is refused with ErrIDInvalid if the name can't be an account's.
//
// The record needs no expiry, because its size is bounded: sessions are numbered in the order of their start, and once
// the record is full, it ends all sessions up to the oldest one that it forgets.
type EndSession struct {
	Account string
	Session uint64
}

func (cmd EndSession) apply(c *change) (Result, error) {
	if err := checkPrincipal(cmd.Account); err != nil {
		return nil, err
	}

	var stored Document
	c.getRecord(tableDocuments, key(KindLogouts, cmd.Account), &stored)

	ended := parseEndedSessions(string(stored.Body))
	if cmd.Session <= ended.Through || slices.Contains(ended.Later, cmd.Session) {
		return Done{}, nil
	}

	ended.Later = append(ended.Later, cmd.Session)
	slices.Sort(ended.Later)
	if len(ended.Later) > maxEndedSessions {
		ended = EndedSessions{Through: ended.Later[0], Later: ended.Later[1:]}
	}

	c.putMarker(KindLogouts, cmd.Account, ended.encode())
	c.bumpAccessVersion()
	return Done{}, nil
}

// EndedSessions says which of an account's sessions EndSession has ended.
type EndedSessions struct {
	// Through ends all sessions up to and including this number.
	Through uint64
	// Later lists the other ended sessions in ascending order.
	Later []uint64
}

// EndedSessions returns the sessions that an account has logged out of.
func (a Access) EndedSessions(account string) EndedSessions {
	return parseEndedSessions(a.logouts[account])
}

func (e EndedSessions) encode() []byte {
	body := number(e.Through)
	for _, session := range e.Later {
		body = binary.BigEndian.AppendUint64(body, session)
	}
	return body
}

func parseEndedSessions(body string) EndedSessions {
	var numbers []uint64
	for encoded := range slices.Chunk([]byte(body), 8) {
		numbers = append(numbers, parseNumber(encoded))
	}

	if len(numbers) == 0 {
		return EndedSessions{}
	}
	return EndedSessions{Through: numbers[0], Later: numbers[1:]}
}

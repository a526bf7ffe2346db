package fsm

import "math"

// Standing says what an OpenID provider's answers about a user mean for the user's sessions and personal tokens. It is
// empty for a user about whom the provider isn't asked.
type Standing string

const (
	// StandingRenewed means that the provider is asked about the user regularly.
	StandingRenewed Standing = "renewed"
	// StandingLapsing means that the user's refresh token is gone, so that only a login can avert a suspension.
	StandingLapsing Standing = "lapsing"
	// StandingSuspended means that the user's sessions and personal tokens are refused until the next confirmation.
	StandingSuspended Standing = "suspended"
)

// RecordRenewal stores what is needed to ask an OpenID provider about a user again, and the user's standing. Only a
// change of the standing changes the version of the access rules, so an ordinary renewal costs the nodes nothing.
//
// The command is refused with ErrPrincipalUnknown if there is no such user, with ErrDocumentTooBig, and with
// ErrDocumentChanged unless the user's KindRenewal document has the Expected generation.
type RecordRenewal struct {
	User string
	// Standing removes both records if it is empty.
	Standing Standing
	// Body becomes the KindRenewal document.
	Body []byte
	// Expected is the generation of the document to replace, or 0 if there is none.
	Expected uint64
}

func (cmd RecordRenewal) apply(c *change) (Result, error) {
	if !c.has(tablePrincipals, []byte(cmd.User)) {
		return nil, ErrPrincipalUnknown
	}
	if len(cmd.Body) > maxDocument {
		return nil, ErrDocumentTooBig
	}

	var stored Document
	c.getRecord(tableDocuments, key(KindRenewal, cmd.User), &stored)
	if stored.Generation != cmd.Expected {
		return nil, ErrDocumentChanged
	}

	if cmd.Standing == "" {
		c.forgetRenewal(cmd.User)
		c.bumpAccessVersion()
		return Done{}, nil
	}

	c.putMarker(KindRenewal, cmd.User, cmd.Body)
	if c.standingOf(cmd.User) != cmd.Standing {
		c.putMarker(KindStanding, cmd.User, []byte(cmd.Standing))
		c.bumpAccessVersion()
	}
	return Done{}, nil
}

func (c *change) standingOf(user string) Standing {
	var stored Document
	c.getRecord(tableDocuments, key(KindStanding, user), &stored)
	return Standing(stored.Body)
}

func (c *change) forgetRenewal(user string) {
	c.del(tableDocuments, key(KindRenewal, user))
	c.del(tableDocuments, key(KindStanding, user))
}

// Standing returns what RecordRenewal has last recorded for a user.
func (a Access) Standing(user string) Standing { return Standing(a.standings[user]) }

// ForgetRefreshTokens removes all KindRenewal documents as part of restoring a backup. A provider that rotates its
// refresh tokens lets only one cluster use them, so a trial restore would otherwise lock out the original's users.
//
// ForgetRefreshTokens bypasses the log, so call it only while Raft isn't running. It fails if the state file can't be
// written.
func (m *Machine) ForgetRefreshTokens() error {
	return m.updateOffline(func(w *writer) {
		for _, user := range keysBelow[string](w.tx, tableDocuments, prefix(KindRenewal), math.MaxInt) {
			w.del(tableDocuments, key(KindRenewal, user))
		}
	})
}

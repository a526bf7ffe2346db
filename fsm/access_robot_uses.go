package fsm

import "time"

// RobotUse says when a robot authenticated.
type RobotUse struct {
	Name string
	// Generation is the version of the account that authenticated. It keeps a new robot from inheriting the use of a
	// removed one with the same name.
	Generation uint64
	At         uint64 // in Unix milliseconds
}

// RecordRobotUses stores when robots were last used. It leaves the version of the access rules alone, so no node has to
// rebuild its permissions. Robots that were changed or removed since their use are skipped.
type RecordRobotUses struct {
	Uses []RobotUse
}

func (cmd RecordRobotUses) apply(c *change) (Result, error) {
	for _, use := range cmd.Uses {
		var account Principal
		c.getRecord(tablePrincipals, []byte(use.Name), &account)
		if !account.Robot || account.Generation != use.Generation {
			continue
		}

		var stored Document
		c.getRecord(tableDocuments, key(KindRobotUse, use.Name), &stored)

		// A time in the future comes from a wrong clock, and must not hide later uses.
		previous := parseNumber(stored.Body)
		if use.At > previous || previous > c.now {
			c.putMarker(KindRobotUse, use.Name, number(min(use.At, c.now)))
		}
	}

	return Done{}, nil
}

// RobotUses maps the names of robots to their last recorded use. It fails only if the state can't be read.
func (s *State) RobotUses() (map[string]time.Time, error) {
	documents, err := s.Documents(KindRobotUse)
	if err != nil {
		return nil, err
	}

	uses := make(map[string]time.Time, len(documents))
	for _, doc := range documents {
		uses[doc.Name] = FromMillis(parseNumber(doc.Body))
	}
	return uses, nil
}

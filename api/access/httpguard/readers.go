package httpguard

import (
	"slices"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/fsm"
)

// NewReaders says who, apart from the caller, gains access to images that get a new name. It fails only if the state
// can't be read.
//
// The grants that the caller may see are compared separately from the others. Otherwise, an owner could find out who
// has a hidden grant, by adding a visible one and watching the result.
func (s *Session) NewReaders(names client.ReadersRequest) (client.NewReaders, error) {
	snapshot, err := s.currentSnapshot()
	if err != nil {
		return client.NewReaders{}, err
	}

	compare := func(visible bool) []string {
		part := Snapshot{Stored: snapshot.Stored, OwnerLimits: snapshot.OwnerLimits}
		part.Stored.Grants = slices.DeleteFunc(slices.Clone(snapshot.Stored.Grants), func(g fsm.Grant) bool {
			return !auth.IsEverybody(g.Subject) && s.Manages(g.Pattern) != visible
		})
		if !s.IsAdmin() {
			part.Stored.Principals = nil // Only administrators may know who is in which group.
		}

		permissions := newPermissions(&part, snapshot.Permissions.On())
		before := auth.Audience{Permissions: permissions, Repository: names.From}
		after := auth.Audience{Permissions: permissions, Repository: names.Repository}

		var subjects []string
		for _, reader := range auth.NewReaders(before, after) {
			if isCaller := s.caller.IsLoggedIn() && reader.Subject == s.caller.Name; !isCaller {
				subjects = append(subjects, reader.Subject)
			}
		}
		return subjects
	}

	hidden := slices.DeleteFunc(compare(false), auth.IsEverybody)
	return client.NewReaders{Subjects: compare(true), Others: len(hidden) > 0}, nil
}

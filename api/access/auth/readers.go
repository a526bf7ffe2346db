package auth

import (
	"maps"
	"slices"
	"strings"
)

// Audience stands for everyone who can read a repository under certain permissions.
type Audience struct {
	Permissions *Permissions
	// Repository is empty for images that come from outside, as in an import or a restore. Their audience consists of
	// the accounts and groups that can read every repository.
	Repository string
}

// Reader is a subject that can read a repository, with the grant that allows it. The grant may be that of a group.
type Reader struct {
	Subject string
	Grant   Grant
}

// NewReaders returns who is in the audience after a change, but wasn't before, sorted by subject. It omits those whom a
// wider subject in the result covers, so "anonymous" and "authenticated" each stand alone.
func NewReaders(before, after Audience) []Reader {
	if !before.Permissions.On() {
		return nil
	}

	gains := func(subject string) (Grant, bool) {
		grant, reads := after.includes(subject)
		if !reads {
			return Grant{}, false
		}

		_, didRead := before.includes(subject)
		return grant, !didRead
	}

	for _, everybody := range []string{Anonymous, Authenticated} {
		if grant, ok := gains(everybody); ok {
			return []Reader{{Subject: everybody, Grant: grant}}
		}
	}

	subjects := slices.Collect(maps.Keys(after.Permissions.grants))
	subjects = slices.AppendSeq(subjects, maps.Keys(after.Permissions.principals))

	var readers []Reader
	for _, subject := range subjects {
		grant, ok := gains(subject)
		if !ok {
			continue
		}

		if _, isCovered := gains(grant.Subject); grant.Subject == subject || !isCovered {
			readers = append(readers, Reader{Subject: subject, Grant: grant})
		}
	}

	slices.SortFunc(readers, func(a, b Reader) int { return strings.Compare(a.Subject, b.Subject) })
	return slices.Compact(readers)
}

// includes returns a grant by which a subject belongs to the audience. A backup contains all images, so Backup counts.
func (a Audience) includes(subject string) (Grant, bool) {
	account := a.Permissions.principals[subject]
	applying := Caller{Kind: KindUser, Name: subject, Groups: account.Groups}.Subjects()
	if subject == Anonymous || account.Disabled {
		applying = []string{Anonymous}
	}

	for _, holder := range applying {
		for _, right := range []Right{Pull, Backup} {
			if grant, ok := a.grantOf(holder, right); ok {
				return grant, true
			}
		}
	}

	return Grant{}, false
}

func (a Audience) grantOf(subject string, right Right) (Grant, bool) {
	if a.Repository != "" {
		return a.Permissions.granted(subject, right, a.Repository)
	}

	return Grant{}, !IsEverybody(subject) && a.Permissions.isGrantedEverywhere(subject, right)
}

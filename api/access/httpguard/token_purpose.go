package httpguard

import (
	"pier/api/access/auth"
	"pier/internal/oci"
)

// TokenPurpose says what a client has requested its access token for, as far as its permissions allowed that. The zero
// value describes a request without a token.
type TokenPurpose struct {
	HasToken bool
	Pushes   bool // also true for a scanner, which gets the scan scope when it asks to push
	Deletes  bool
}

// TokenPurpose returns what the scopes of the request's token say about a repository. It authorizes nothing.
func (s *Session) TokenPurpose(repo oci.Repo) TokenPurpose {
	if s.caller.Scope == nil {
		return TokenPurpose{}
	}

	rights := s.caller.Scope.Repositories[string(repo)]
	return TokenPurpose{
		HasToken: true,
		Pushes:   rights&(auth.Push|auth.Scan) != 0,
		Deletes:  rights&auth.Delete != 0,
	}
}

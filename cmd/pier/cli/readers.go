package cli

import (
	"fmt"
	"net/http"
	"slices"

	"pier/api/client"
)

// AskToPublish is the question before a change that makes images public.
const AskToPublish = "Make these images public?"

// PreviewReaders asks who would gain access to images that enter a repository. If the caller may not put them there,
// the result is empty, because the change itself says best what is wrong. Other errors of the call are returned.
func (s *Session) PreviewReaders(names client.ReadersRequest) (client.NewReaders, error) {
	readers, err := s.Call(client.PreviewReaders, names)
	if err == nil {
		return readers, nil
	}

	switch client.StatusOf(err) {
	case http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden:
		return client.NewReaders{}, nil
	}

	return client.NewReaders{}, fmt.Errorf("find out who gains access to %s: %w", names.Repository, err)
}

// Arrival describes who gains access to images that are imported or restored into the repositories. The effect has a
// question if any become public, and lists those first. The errors are those of PreviewReaders.
func (s *Session) Arrival(repositories []string) (Effect, error) {
	var public, others, published []string
	for _, repo := range slices.Sorted(slices.Values(repositories)) {
		readers, err := s.PreviewReaders(client.ReadersRequest{Repository: repo})
		switch {
		case err != nil:
			return Effect{}, err
		case readers.IsPublic():
			public = append(public, readers.Describe(repo))
			published = append(published, repo)
		case !readers.IsZero():
			others = append(others, readers.Describe(repo))
		}
	}

	effect := Effect{Details: slices.Concat(public, others), Changes: changesTo("publish", "repository", published)}
	if len(public) > 0 {
		effect.Question = AskToPublish
	}
	return effect, nil
}

// PrintDetails prints an effect's details on standard error, where they also accompany a result in JSON.
func (s *Session) PrintDetails(e Effect) {
	for _, line := range e.Details {
		fmt.Fprintln(s.Cmd.ErrOrStderr(), line)
	}
}

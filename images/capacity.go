package images

import (
	"context"
	"errors"

	"pier/fsm"
	"pier/images/propose"
	"pier/internal/pattern"
)

// These limits apply separately to the webhooks and to the signers that belong to namespaces. Those of the
// administrators have limits of their own, which teams can't use up.
const (
	// MaxPerTeam is the limit for a team's namespace, together with the namespaces that are nested in it.
	MaxPerTeam = 20
	// MaxForAllTeams is the limit for all namespaces together.
	MaxForAllTeams = 400
)

// AddForTeam stores a new document that belongs to the namespace team, or to one that is nested in it. namespaceOf
// returns the namespace of a stored document of the same kind.
//
// AddForTeam returns a *RequestError if MaxPerTeam or MaxForAllTeams has been reached, and otherwise the errors of
// GuardedLog.Propose. It fails while a member runs version 0.1.0, which knows no namespaces.
func AddForTeam(
	ctx context.Context, log *propose.GuardedLog, caller propose.Caller, state *fsm.State,
	team pattern.Namespace, document fsm.Document, namespaceOf func(fsm.Document) pattern.Namespace,
) error {
	const maxAttempts = 10

	for range maxAttempts {
		if err := log.WaitLatest(ctx, caller); err != nil {
			return err
		}

		existing, err := state.Documents(document.Kind)
		if err != nil {
			return err
		}

		cmd := fsm.AddDocument{Document: document}
		var namespaces []pattern.Namespace
		for _, other := range existing {
			cmd.Newest = max(cmd.Newest, other.Generation)
			namespaces = append(namespaces, namespaceOf(other))
		}

		if err := checkCapacity(document.Kind, team, namespaces); err != nil {
			return err
		}

		if _, err := log.Propose(ctx, caller, cmd); !errors.Is(err, fsm.ErrDocumentChanged) {
			return err
		}
	}

	return fsm.ErrDocumentChanged
}

// checkCapacity returns an error unless the team may add a document. existing holds each stored document's namespace.
func checkCapacity(kind string, team pattern.Namespace, existing []pattern.Namespace) error {
	var ofTeam, ofAllTeams int
	for _, namespace := range existing {
		if namespace != "" {
			ofAllTeams++
		}
		if team.Includes(namespace) {
			ofTeam++
		}
	}

	switch {
	case ofTeam >= MaxPerTeam:
		return refuse(Conflict, "the namespace %s can have at most %d %ss; remove one first", team, MaxPerTeam, kind)
	case ofAllTeams >= MaxForAllTeams:
		return refuse(Conflict, "all namespaces together can have at most %d %ss; ask an administrator", MaxForAllTeams, kind)
	}
	return nil
}

package audit

import (
	"net/http"
	"strings"
	"time"

	"pier/api/client"
	"pier/fsm"
)

// effect is what a line of a node's log has in common with an event that the same request caused.
type effect struct{ action, principal, repository, tag, digest string }

// effectsOf lists the events that a request may have caused.
func effectsOf(line client.AuditLine) []effect {
	if line.Status >= http.StatusBadRequest || line.Repeated {
		return nil
	}

	base := effect{action: line.Action, principal: line.Principal, repository: line.Repository}
	tags, digest, _ := line.Images()

	switch line.Action {
	case actionDeleteRepository, actionRenameRepository, actionRestoreRepository:
		return []effect{base}
	case actionPush, actionSetTags:
		base.action = actionPush
		base.digest = digest
	case actionDelete, actionDeleteImages, client.ActionRetention:
		base.action = actionDelete
	default:
		return nil
	}

	if len(tags) == 0 {
		base.digest = digest
		return []effect{base}
	}

	effects := make([]effect, len(tags))
	for i, tag := range tags {
		effects[i] = base
		effects[i].tag = tag
	}
	return effects
}

// origins finds the lines of the nodes' logs that describe the same requests as events.
type origins struct {
	candidates map[effect][]*client.AuditLine
	from, to   time.Time // the period of the candidates
}

func newOrigins(nodes []client.AuditPage) origins {
	o := origins{candidates: make(map[effect][]*client.AuditLine)}

	for _, page := range nodes {
		for i, line := range page.Lines {
			if line.Replicated {
				continue
			}

			for _, e := range effectsOf(line) {
				o.candidates[e] = append(o.candidates[e], &page.Lines[i])
				if o.from.IsZero() || line.Time.Before(o.from) {
					o.from = line.Time
				}
				if line.Time.After(o.to) {
					o.to = line.Time
				}
			}
		}
	}

	return o
}

// find returns the line with the event's effect that is closest to it in time, or nil.
func (o origins) find(event client.AuditLine) *client.AuditLine {
	effects := effectsOf(event)
	if strings.HasPrefix(event.Action, "DELETE ") {
		// The request may have deleted the image by its digest.
		event.Reference = ""
		effects = append(effects, effectsOf(event)...)
	}

	var closest *client.AuditLine
	least := clockSkew

	for _, e := range effects {
		for _, line := range o.candidates[e] {
			if distance := line.Time.Sub(event.Time).Abs(); distance < least {
				closest = line
				least = distance
			}
		}
	}

	return closest
}

// matchEvents marks the lines of the nodes for which the state has an event as replicated, even if that event belongs
// to another page. The lines in events get the details that only the nodes know.
func matchEvents(state *fsm.State, nodes []client.AuditPage, events []client.AuditLine) error {
	o := newOrigins(nodes)
	if len(o.candidates) == 0 {
		return nil
	}

	for i, event := range events {
		if origin := o.find(event); origin != nil {
			events[i].Node = origin.Node
			events[i].Address = origin.Address
			events[i].Request = origin.Request
			events[i].Kind = origin.Kind
			events[i].Provider = origin.Provider
			events[i].Action = origin.Action
			events[i].Status = origin.Status
		}
	}

	after, err := state.LastEventBefore(o.from.Add(-clockSkew))
	if err != nil {
		return err
	}

	_, err = state.ScanUnauditedEvents(fsm.Scan{After: after}, func(event fsm.Event) bool {
		if origin := o.find(lineOfEvent(event)); origin != nil {
			origin.Replicated = true
		}
		return event.Time.Before(o.to.Add(clockSkew))
	})
	return err
}

package audit

import (
	"bytes"
	"net/http"
	"slices"
	"time"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/pattern"
)

// sourceNode stands for the log of any node.
const sourceNode = ""

const actionRemoveNamespace = "POST " + client.Prefix + "/namespace/remove"

// Resets holds the resets of namespaces that can hide lines from a request.
type Resets []fsm.NamespaceReset

// ReadResets returns the resets that concern a request. It returns an *apierr.Error if the request names an invalid
// namespace, and also fails if the state can't be read.
func ReadResets(state *fsm.State, r client.AuditRequest) (Resets, error) {
	namespaces, err := ParseNamespaces(r.Namespace)
	if err != nil {
		return nil, err
	}

	var binding Resets
	for _, namespace := range namespaces {
		resets, err := state.NamespaceResets(string(namespace))
		if err != nil {
			return nil, err
		}

		for _, reset := range resets {
			if reset.Binds(namespace) {
				binding = append(binding, reset)
			}
		}
	}
	return binding, nil
}

// isOfEarlierTeam reports whether a line concerns a namespace that has been reset since, so that the query's owners may
// not see it. source is sourceRecords, sourceEvents or sourceNode.
func (q query) isOfEarlierTeam(line client.AuditLine, source string) bool {
	concerns := func(namespace pattern.Namespace) bool {
		_, isVisible := Namespaces{namespace}.redact(line)
		return isVisible
	}
	isKeptBy := func(continuing pattern.Namespace) bool {
		return slices.Contains(q.namespaces, continuing) && concerns(continuing)
	}

	return slices.ContainsFunc(q.resets, func(reset fsm.NamespaceReset) bool {
		return precedes(line, source, reset) && concerns(reset.Namespace) && !slices.ContainsFunc(reset.Continuing, isKeptBy)
	})
}

func precedes(line client.AuditLine, source string, reset fsm.NamespaceReset) bool {
	switch source {
	case sourceRecords:
		return line.Seq <= reset.LastRecord
	case sourceEvents:
		return line.Seq <= reset.LastEvent
	default:
		return line.Time.Before(reset.Time)
	}
}

// MissingResets returns a reset for each removal of a namespace that the audit log still has, and that no stored reset
// covers. Version 1.0.0-rc.1 and its predecessors stored none. The caller fills in the continuing namespaces.
// MissingResets fails only if the state can't be read.
func MissingResets(state *fsm.State) ([]fsm.NamespaceReset, error) {
	removals, err := findRemovals(state)
	if err != nil {
		return nil, err
	}

	var missing []fsm.NamespaceReset
	for _, removal := range removals {
		stored, err := state.NamespaceResets(string(removal.Namespace))
		if err != nil {
			return nil, err
		}

		covers := func(reset fsm.NamespaceReset) bool {
			return reset.Namespace == removal.Namespace && reset.LastRecord >= removal.LastRecord
		}
		if slices.ContainsFunc(stored, covers) {
			continue
		}

		removal.LastEvent, err = state.LastEventBefore(removal.Time)
		if err != nil {
			return nil, err
		}
		missing = append(missing, removal)
	}
	return missing, nil
}

// findRemovals returns the completed removals of namespaces as resets that lack their last event.
func findRemovals(state *fsm.State) ([]fsm.NamespaceReset, error) {
	var removals []fsm.NamespaceReset

	_, err := state.ScanAuditRecords(fsm.Scan{}, func(sequence uint64, record fsm.AuditRecord) bool {
		if !bytes.Contains(record.Body, []byte(actionRemoveNamespace)) {
			return true
		}

		line := lineOfRecord(sequence, record)
		namespace, err := pattern.ParseNamespace(line.Target)
		isComplete := line.Status == http.StatusOK && !line.Incomplete
		if line.Action == actionRemoveNamespace && isComplete && err == nil {
			end := fsm.FromMillis(record.Time).Add(time.Millisecond).UTC() // The state rounds its times down.
			removals = append(removals, fsm.NamespaceReset{Namespace: namespace, LastRecord: sequence, Time: end})
		}
		return true
	})

	return removals, err
}

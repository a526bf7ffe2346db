package webhook

import (
	"encoding/json"
	"strings"
	"time"

	"pier/fsm"
)

// Position records a webhook's progress through the events since it was added or last replayed.
type Position struct {
	For   string `json:"for"`   // the Webhook.Epoch for which this position is valid
	After uint64 `json:"after"` // the sequence number of the last processed event

	// Delivered is the sequence number of the last event that the receiver has accepted, and DeliveredAt says when.
	Delivered   uint64    `json:"delivered,omitempty"`
	DeliveredAt time.Time `json:"deliveredAt,omitzero"`

	// HeldUntil is set while the next event waits for others, with which it will share a chat message.
	HeldUntil time.Time `json:"heldUntil,omitzero"`

	// While delivery is failing, Failure describes the latest error, and FailsSince is the time of the first error.
	Failure    string    `json:"failure,omitempty"`
	FailsSince time.Time `json:"failsSince,omitzero"`
	NextTry    time.Time `json:"nextTry,omitzero"`

	// Skipped counts the events that were skipped because the receiver rejected them. Rejection is the latest reason.
	Skipped   uint64 `json:"skipped,omitempty"`
	Rejection string `json:"rejection,omitempty"`

	// Lost counts the events that were discarded from the state before the webhook reached them. It includes events
	// that the webhook's filter would have ignored.
	Lost uint64 `json:"lost,omitempty"`
}

// skipLost advances the position to just before the next stored event. The events in between count as lost, unless they
// follow the position completeAfter, and so belonged to other teams.
func (p *Position) skipLost(next fsm.Event, completeAfter uint64) {
	if lastLost := min(next.Sequence-1, completeAfter); lastLost > p.After {
		p.Lost += lastLost - p.After
	}
	p.After = next.Sequence - 1
}

// advancePast marks the events up to a sequence number as processed, and clears the record of the attempts to deliver
// them.
func (p *Position) advancePast(sequence uint64) {
	p.After = sequence
	p.HeldUntil = time.Time{}
	p.Failure = ""
	p.FailsSince = time.Time{}
	p.NextTry = time.Time{}
}

// positions maps the name of each webhook to its position. The whole map is stored as one document in the state.
type positions map[string]Position

const positionsName = "positions"

// readPositions returns the saved positions, and the generation (version number) of the fsm.Document that stores them.
// The generation is 0 before the first save.
func readPositions(state *fsm.State) (positions, uint64, error) {
	saved := positions{}

	document, found, err := state.Document(fsm.KindDelivery, positionsName)
	if !found {
		return saved, 0, err
	}

	err = json.Unmarshal(document.Body, &saved)
	return saved, document.Generation, err
}

// document encodes the positions. Receivers choose the texts of failures, so if the document would be too large, the
// longest texts are shortened. Otherwise some receivers could keep the progress of all webhooks from being saved.
func (all positions) document() fsm.Document {
	document := fsm.Document{Kind: fsm.KindDelivery, Name: positionsName}

	for limit := 4 * maxExcerpt; limit > 0; limit /= 2 {
		shorten := func(text string) string { return strings.ToValidUTF8(text[:min(len(text), limit)], "") }

		shortened := make(positions, len(all))
		for name, position := range all {
			position.Failure = shorten(position.Failure)
			position.Rejection = shorten(position.Rejection)
			shortened[name] = position
		}

		document.Body, _ = json.Marshal(shortened) // Encoding these strings, numbers and times can't fail.
		if document.Check() == nil {
			break
		}
	}

	return document
}

// of returns the position of a webhook. A webhook that is new, or was just replayed, gets its starting position.
func (all positions) of(w Webhook) Position {
	if p := all[w.Name]; p.For == w.Epoch {
		return p
	}
	return Position{For: w.Epoch, After: w.From}
}

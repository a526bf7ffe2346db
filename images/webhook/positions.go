package webhook

import (
	"encoding/json"
	"time"

	"pier/fsm"
)

// Position says how far a webhook has got since it was added or replayed.
type Position struct {
	For   string `json:"for"`   // the Epoch of the webhook
	After uint64 `json:"after"` // the last event that it is done with
	// Delivered is the last event that the receiver has accepted, at the time DeliveredAt.
	Delivered   uint64    `json:"delivered,omitempty"`
	DeliveredAt time.Time `json:"deliveredAt,omitzero"`
	// Failure is the result of the last attempt if that failed. All attempts have failed from FailsSince on.
	Failure    string    `json:"failure,omitempty"`
	FailsSince time.Time `json:"failsSince,omitzero"`
	NextTry    time.Time `json:"nextTry,omitzero"`
	// Skipped counts the events that the receiver has rejected. Rejection is its last answer to one.
	Skipped   uint64 `json:"skipped,omitempty"`
	Rejection string `json:"rejection,omitempty"`
	// Lost counts the events that left the state before the webhook reached them. Its filter may have selected fewer.
	Lost uint64 `json:"lost,omitempty"`
}

// skipLost moves the position to the oldest event if it lies before that.
func (p *Position) skipLost(events fsm.EventRange) {
	if events.First > p.After+1 {
		p.Lost, p.After = p.Lost+events.First-1-p.After, events.First-1
	}
}

// positions has the positions by the names of the webhooks. The state stores them as one document.
type positions map[string]Position

const positionsName = "positions"

func readPositions(state *fsm.State) (all positions, generation uint64, err error) {
	all = positions{}
	d, found, err := state.Document(fsm.KindDelivery, positionsName)
	if found {
		err = json.Unmarshal(d.Body, &all)
	}
	return all, d.Generation, err
}

func (all positions) of(w Webhook) Position {
	if p := all[w.Name]; p.For == w.Epoch {
		return p
	}
	return Position{For: w.Epoch, After: w.From}
}

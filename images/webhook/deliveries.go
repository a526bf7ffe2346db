package webhook

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// MaxDeliveries is the number of recent deliveries that a node remembers for each webhook.
const MaxDeliveries = 50

// Delivery describes one attempt to send an event. Nodes exchange deliveries as JSON.
type Delivery struct {
	Time     time.Time `json:"time"`
	Sequence uint64    `json:"sequence"`
	Type     string    `json:"type"`
	// Subject names what the event is about, as the receiver sees it.
	Subject string `json:"subject"`

	// These fields come from the Result.
	Status  int           `json:"status,omitempty"`
	Failure string        `json:"failure,omitempty"`
	Took    time.Duration `json:"took"`
}

// Recent holds the latest deliveries that one node has made to a webhook, oldest first.
type Recent struct {
	Deliveries []Delivery `json:"deliveries"`
	// Since is when the node started. It doesn't remember earlier deliveries.
	Since time.Time `json:"since"`
}

// deliveryLog keeps recent deliveries in memory, because replicating each attempt would let a failing receiver fill the
// Raft log. It is safe for concurrent use.
type deliveryLog struct {
	since time.Time

	mu sync.Mutex
	// byEpoch is keyed by Webhook.Epoch. A name could pass to another team's webhook, and reveal these events to it.
	byEpoch map[string][]Delivery
}

func newDeliveryLog() *deliveryLog {
	return &deliveryLog{since: time.Now().UTC(), byEpoch: map[string][]Delivery{}}
}

// add records an attempt. The message must already be restricted to what the webhook may see.
func (l *deliveryLog) add(hook Webhook, m message, result Result) {
	l.mu.Lock()
	defer l.mu.Unlock()

	earlier := l.byEpoch[hook.Epoch]
	if len(earlier) == MaxDeliveries {
		earlier = earlier[1:]
	}

	l.byEpoch[hook.Epoch] = append(earlier, Delivery{
		Time:     time.Now().UTC(),
		Sequence: m.Sequence,
		Type:     m.Type,
		Subject:  m.subject(),
		Status:   result.Status,
		Failure:  result.Failure,
		Took:     result.Took,
	})
}

// keepOnly forgets the deliveries of webhooks that were removed or replayed.
func (l *deliveryLog) keepOnly(hooks []Webhook) {
	current := make(map[string]bool, len(hooks))
	for _, hook := range hooks {
		current[hook.Epoch] = true
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	maps.DeleteFunc(l.byEpoch, func(epoch string, _ []Delivery) bool { return !current[epoch] })
}

// Recent returns this node's latest deliveries to the webhook with the given Webhook.Epoch. A former leader still has
// the deliveries that it made. Recent is safe to call concurrently with Run.
func (s *Sender) Recent(epoch string) Recent {
	s.recent.mu.Lock()
	defer s.recent.mu.Unlock()

	return Recent{Deliveries: slices.Clone(s.recent.byEpoch[epoch]), Since: s.recent.since}
}

package simulation

import (
	"encoding/json"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"

	"pier/api/client"
)

const webhookName = "deploy"

// receiver is the server behind the cluster's webhook. It is safe for concurrent use.
type receiver struct {
	report *report
	outage atomic.Int32 // the status of all responses, or 0 while the receiver works

	mu        sync.Mutex
	expected  []string        // acknowledged moves, as REPOSITORY:TAG@DIGEST; a deletion has no digest
	announced map[string]bool // the moves that the webhook has delivered, in the same form
	sequence  uint64          // the highest event sequence number so far
}

func (s *simulation) addWebhook() {
	s.receiver = &receiver{report: s.report, announced: map[string]bool{}}
	url := s.serve("receiver", s.receiver)

	request := client.WebhookRequest{Name: webhookName, URL: &url, Registry: new("registry.example")}
	request.Types = &[]string{"image.pushed", "tag.deleted"}
	s.cluster.Must(call(s, s.nodes[0], client.AddWebhook, request))
}

// ServeHTTP accepts an event. Events may be repeated, but must first arrive in order.
func (r *receiver) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	var event struct {
		Subject string
		Data    client.Event
	}
	err := json.NewDecoder(request.Body).Decode(&event)
	if err != nil {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	if status := r.outage.Load(); status != 0 {
		w.WriteHeader(int(status))
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	push := event.Subject + "@" + event.Data.Digest
	if findings := event.Data.Findings; findings != nil {
		push = findings.Report + " " + findings.Worst[0].ID
		if findings.Worst[0].ID == dismissedFinding {
			r.report.failf("the webhook announces a finding in %s that is on the allowlist", event.Subject)
		}
	}

	if !r.announced[push] && event.Data.Sequence <= r.sequence {
		r.report.failf("the webhook announces %s as event %d, after event %d", push, event.Data.Sequence, r.sequence)
	}
	r.announced[push] = true
	r.sequence = max(r.sequence, event.Data.Sequence)
}

// expect records that the webhook must announce the push or deletion of an image.
func (r *receiver) expect(img image) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.expected = append(r.expected, nameOf(img)+"@"+img.Digest.String())
}

// expectFinding records that the webhook must announce a finding in an acknowledged report.
func (r *receiver) expectFinding(result image, id string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.expected = append(r.expected, result.Digest.String()+" "+id)
}

// reset prepares for a cluster that was restored from a backup, and numbers its events from an earlier point.
func (r *receiver) reset() {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.expected = nil
	r.sequence = 0
}

func (r *receiver) checkComplete() error {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, push := range r.expected {
		if !r.announced[push] {
			return fmt.Errorf("no event for %s has arrived", push)
		}
	}
	return nil
}

// failReceiver takes the receiver down until the end of the round.
func failReceiver(s *simulation) bool {
	statuses := []int32{http.StatusInternalServerError, http.StatusServiceUnavailable, http.StatusTooManyRequests}
	s.receiver.outage.Store(pick(s, statuses))
	return true
}

// checkWebhook checks that every acknowledged push and every new finding is announced.
func (s *simulation) checkWebhook() {
	wasDown := s.receiver.outage.Swap(0) != 0
	if wasDown {
		// Updating the webhook ends its backoff early.
		_ = call(s, s.anyNode(), client.SetWebhook, client.WebhookRequest{Name: webhookName})
	}

	s.require(healTimeout, "the webhook doesn't announce every push", s.receiver.checkComplete)
}

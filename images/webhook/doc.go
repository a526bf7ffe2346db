// Package webhook sends the events of the replicated state to URLs. A webhook is a URL with a position in the list of
// events. The leader sends one request at a time for each webhook, and saves the positions about once a second.
//
// Invariants: a position passes an event only after the receiver has accepted it, or has rejected it three times. So
// each event arrives at least once, and first deliveries are in order. No push waits for a receiver. No error and no
// log line has a URL's path, a secret or a header.
package webhook

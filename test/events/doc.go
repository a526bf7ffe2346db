// Package events tests whole nodes that announce their changes: to webhooks, and to clients that read or follow the
// list of events.
package events

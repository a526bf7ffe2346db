// Package webhook delivers the registry's events, such as pushes and deletions, to HTTP endpoints.
//
// Events form a numbered list in the replicated state, and each webhook has a Position in that list. The leader sends
// one request at a time for each webhook, and saves the positions about once a second. Start with Sender.Run for
// delivery, and with Webhooks for adding and changing webhooks. chat.go explains how events about new findings share a
// chat message.
//
// Invariants:
//   - A position advances past a stored event that the webhook selects only after the receiver has accepted it, or has
//     rejected it three times. Delivery is therefore at least once, and first deliveries are in order.
//   - A namespace's webhook gets no repository name from outside the namespace, and reaches only allowed hosts.
//   - A push never waits for a receiver.
//   - Errors and log lines never contain a webhook's secret, its headers or the path of its URL.
//
// Most of the package's tests are in test/integration/images/webhook_*.go.
package webhook

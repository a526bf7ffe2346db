// Package api is a node's HTTP server. It routes requests to the registry, the token service, the admin API and the web
// UI, and provides what they all need: request IDs, logs, metrics, health probes, and limits that keep one client from
// starving the others. It holds no state of its own apart from counters.
//
// Start reading at API.router in api.go. On its way to a handler, a request passes the connection limits
// (connections.go), the tracking middleware (middleware.go) and the concurrency limits (request_limit.go).
//
// The handlers are in subpackages: registry serves /v2, admin serves /api/v1, and ui serves the web pages. All three
// use package access/httpguard for authorization. Package request tracks each request, apierr turns errors into
// responses, and audit writes the audit log.
//
// The directory also holds packages that aren't handlers. Those in access have the rules for permissions and accounts,
// and talk to identity providers. Package certs provides TLS certificates, and history keeps statistics. Package client
// declares and calls the admin API, and backup uses it to write backups, which it also verifies and restores.
package api

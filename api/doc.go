// Package api is the HTTP server of a node: it routes requests to the registry, the token service, the admin API and
// the web UI. For all of them, it adds request IDs, logs, metrics, health checks, and limits that keep one client from
// starving others.
//
// Its subpackages do the work: registry answers /v2, admin answers /api/v1, ui serves the web pages, and access
// authorizes requests to all three. Package request tracks each request, apierr turns errors into answers, and audit
// logs changes and refusals. The API holds no state of its own except counters.
package api

// Package admin serves the admin API under /api/v1, which the pier command and the web UI use to manage a registry.
//
// Package client declares each call once: its path, the permission that it requires, its request and response types,
// and how it appears in the audit log. This package implements the calls, with one file for each kind of resource. A
// call consists of a handler function and an entry in the route list at the top of its file. The files named
// doctor_*.go contain the cluster-wide checks of `pier doctor`. The rules that the calls apply are in the packages
// images and accounts.
//
// Start reading at callRoute in calls.go, which takes a request through authorization, decoding and its handler. New
// lists all groups of routes.
//
// A call that changes something is authorized against the latest replicated state before its handler runs.
package admin

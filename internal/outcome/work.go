package outcome

import (
	"errors"
	"strings"
)

// Work names a kind of work, and is also the name of its check in `pier doctor`. Each kind is judged separately, so
// that the successes of one can't hide the failures of another.
type Work string

// These kinds of work are requests, for Tracker.Request.
const (
	LayerPulls     Work = "layer-pulls"
	ManifestPulls  Work = "manifest-pulls"
	LayerPushes    Work = "layer-pushes"
	ManifestPushes Work = "manifest-pushes"
	Listings       Work = "listings"
	Deletions      Work = "deletions"
	Logins         Work = "logins"
	Connections    Work = "connections"
	Handshakes     Work = "handshakes"
	// Admission is everything that precedes a request's handler, such as the wait for a turn.
	Admission Work = "admission"
	// ProxiedUploads is the delivery of layers by a trusted proxy, whose own refusals never reach a node.
	ProxiedUploads Work = "proxied-uploads"

	// Runs is the node's process itself. Each run that ends without an orderly stop has failed.
	Runs Work = "runs"

	// Provider, Issuer and Upstream are the requests that depend on another service, which Work.With names.
	Provider Work = "provider"
	Issuer   Work = "issuer"
	Upstream Work = "upstream"
)

// These kinds of work are background jobs, for Tracker.Job.
const (
	AuditLog     Work = "audit"
	Cleanup      Work = "cleanup"
	Compaction   Work = "compaction"
	Eviction     Work = "eviction"
	FileCleanup  Work = "file-cleanup"
	FileDeletion Work = "file-deletion"
	Finalization Work = "finalization"
	Membership   Work = "member-changes"
	PullRecords  Work = "pull-records"
	Replication  Work = "replication"
	Retention    Work = "retention"
	Scrub        Work = "scrub"
	Syncs        Work = "syncs"
)

// isRare reports whether the work's next attempt is so far away that its first failure counts. A scrub, for
// example, runs once a month.
func (w Work) isRare() bool { return w == Scrub }

// ErrUnprovenCertificate marks the failures of Handshakes that are an outage, because no client is known to accept the
// node's current certificate.
var ErrUnprovenCertificate = errors.New("this node has served no push or pull with it")

// With returns the part of the work that depends on the named service. The name must come from the configuration, and
// never from a request.
func (w Work) With(service string) Work { return w + " " + Work(service) }

// Split is the inverse of With. The service is empty for other work.
func (w Work) Split() (kind Work, service string) {
	name, service, _ := strings.Cut(string(w), " ")
	return Work(name), service
}

// Subject is the content that a request is about. Subjects tell an outage from one broken image, so a failure without
// a Reference never counts toward an outage.
type Subject struct {
	Repository string
	// Reference is a tag, a digest, or another text that stands for content whose digest isn't known yet.
	Reference string
	// Size is the size of a blob in bytes, as far as it is known.
	Size int64
}

package report

import (
	"cmp"
	"time"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/oci"
)

// A document replaces an earlier one of the same tool and author. Copying an image changes both the order in which its
// documents arrive and their authors, so Pier keeps both documents whenever it is in doubt.

const (
	// clockSkew is how far a client's clock may be ahead.
	clockSkew = 5 * time.Minute
	// promptArrival is the time within which a new document arrives. ORAS writes only whole seconds.
	promptArrival = 2 * time.Second
)

// setTimes works out when the document was written, given the time in its manifest, which may be zero.
func (a *Attached) setTimes(annotated time.Time) {
	claimed := Earliest(annotated, a.Timestamp)

	a.attached = Earliest(annotated, a.Pushed)
	a.Created = Earliest(claimed, a.Pushed)
	a.isPostdated = claimed.After(a.Pushed.Add(clockSkew))

	// Each copy would make a postdated scan recent again.
	a.isDated = !claimed.IsZero() && (!a.isPostdated || !fsm.IsCopy(a.By))
}

// Earliest returns the earlier of two times, apart from a zero time.
func Earliest(a, b time.Time) time.Time {
	if a.IsZero() || (!b.IsZero() && b.Before(a)) {
		return b
	}
	return a
}

// mayReplace reports whether a has what it takes to replace another document, apart from being later. The author is the
// account that pushed a document, because a document can claim any author.
func (a *Attached) mayReplace(other *Attached) bool {
	isSameKind := a.Kind == other.Kind && a.OfSource == other.OfSource
	isSameSeries := a.ToolName == other.ToolName && a.Name == other.Name && a.By == other.By
	return isSameKind && isSameSeries && !a.Failed && !a.Created.Before(other.Created)
}

// replaces reports whether a replaces a document in another manifest.
func (a *Attached) replaces(other *Attached) bool {
	if !a.mayReplace(other) {
		return false
	}

	// `pier scan run` removes its author's earlier report itself, so one that remains has had another author.
	isDoubtful := fsm.IsCopy(a.By) || other.FromPierScan || !a.isDated || a.isPostdated
	if a.Kind == KindScan && isDoubtful {
		return false
	}

	if fsm.IsCopy(a.By) && other.mayReopen() {
		return false
	}

	if order := cmp.Or(a.Created.Compare(other.Created), a.attached.Compare(other.attached)); order != 0 {
		return order > 0
	}
	return a.Pushed.After(other.Pushed) && a.Pushed.Sub(a.attached) < promptArrival
}

// candidate is a document of which only the header has been read.
type candidate struct {
	*Attached
	attachment attachment
	layer      oci.Descriptor
	position   int // Within an attestation, later documents have lower positions.
}

// isReplacedBy reports whether c no longer counts because of another document. Documents that were attached together
// don't replace each other, except in the manifest to which cosign 2 appends its attestations.
func (c candidate) isReplacedBy(other candidate) bool {
	if c.Manifest != other.Manifest {
		return other.replaces(c.Attached)
	}
	return c.attachment.Role == inspect.RoleAttestation && other.position < c.position && other.mayReplace(c.Attached)
}

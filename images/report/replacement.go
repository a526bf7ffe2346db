package report

import (
	"time"

	"pier/fsm"
	"pier/images/inspect"
)

// This file decides when a document no longer counts because a newer one has replaced it. Between two manifests, all
// of these conditions must hold, and Attached.replaces checks them in this order:
//
//  1. Both documents belong to the same series.
//  2. The newer document neither reports a failure, nor names another image.
//  3. Nothing casts doubt on their authors or their order.
//  4. The newer document really is later.
//
// A wrong replacement could hide a vulnerability, whereas a missed one only shows an outdated finding. So Pier keeps
// both documents whenever it is in doubt. Most doubts come from copies: an import, a restore or a mirror delivers the
// documents in any order, and records the same author for all of them.

const (
	// clockSkew is how far a client's clock may be ahead.
	clockSkew = 5 * time.Minute
	// promptArrival is the time within which a new document arrives. ORAS writes only whole seconds.
	promptArrival = 2 * time.Second
)

// setTimes works out when the document was written, given the time in its manifest, which may be zero.
func (a *Attached) setTimes(annotated time.Time) {
	// The pusher controls both the annotation and the document's timestamp. Only Pushed comes from Pier's clock.
	claimed := Earliest(annotated, a.Timestamp)

	a.attached = Earliest(annotated, a.Pushed)
	a.Created = Earliest(claimed, a.Pushed)
	a.isPostdated = claimed.After(a.Pushed.Add(clockSkew))

	// A postdated document counts as created on arrival, so each copy would make it recent again.
	isPostdatedCopy := a.isPostdated && fsm.IsCopy(a.By)
	a.isDated = !claimed.IsZero() && !isPostdatedCopy
}

// Earliest returns the earlier of two times, apart from a zero time.
func Earliest(a, b time.Time) time.Time {
	if a.IsZero() || (!b.IsZero() && b.Before(a)) {
		return b
	}
	return a
}

// replaces reports whether a replaces a document in another manifest.
func (a *Attached) replaces(old *Attached) bool {
	return a.isInSeriesOf(old) &&
		!a.provesNothing() &&
		!a.isDoubtfulSuccessorOf(old) &&
		a.isLaterThan(old)
}

func (a *Attached) provesNothing() bool { return a.Failed || a.OfOtherImage }

// isInSeriesOf reports whether two documents are editions of the same thing, by the same tool and author. The author is
// the account that pushed a document, because a document can claim any author.
func (a *Attached) isInSeriesOf(other *Attached) bool {
	return a.Kind == other.Kind &&
		a.OfSource == other.OfSource &&
		a.Name == other.Name &&
		a.ToolName == other.ToolName &&
		a.By == other.By
}

// isDoubtfulSuccessorOf reports whether dropping old could hide a finding, while the author or the date of a is
// uncertain. Both documents must be in the same series.
func (a *Attached) isDoubtfulSuccessorOf(old *Attached) bool {
	isCopy := fsm.IsCopy(a.By) // The originals may have had different authors.

	if a.Kind != KindScan {
		// Among the other kinds, only a VEX statement that keeps a finding open needs protection.
		return isCopy && old.mayReopen()
	}

	// `pier scan run` removes its author's earlier report itself, so one that remains has had another author.
	mayHaveOtherAuthor := isCopy || old.FromPierScan
	hasCredibleDate := a.isDated && !a.isPostdated
	return mayHaveOtherAuthor || !hasCredibleDate
}

// isLaterThan compares when two documents were written, then when they were attached, and then when they arrived.
func (a *Attached) isLaterThan(old *Attached) bool {
	if !a.Created.Equal(old.Created) {
		return a.Created.After(old.Created)
	}
	if !a.attached.Equal(old.attached) {
		return a.attached.After(old.attached)
	}

	// A document that arrives long after it was attached has been copied, so its arrival says nothing about the order.
	arrivedPromptly := a.Pushed.Sub(a.attached) < promptArrival
	return arrivedPromptly && a.Pushed.After(old.Pushed)
}

// candidate is a document of which only the header has been read.
type candidate struct {
	*Attached
	attachment attachment
	position   int // Within an attestation, later documents have lower positions.
}

// isReplacedBy reports whether c no longer counts because of another document.
func (c candidate) isReplacedBy(newer candidate) bool {
	if c.Manifest != newer.Manifest {
		return newer.replaces(c.Attached)
	}

	// Documents that were attached together don't replace each other, but cosign 2 appends each new attestation to the
	// same manifest. A copy preserves the order within that manifest, so condition 3 doesn't apply.
	if c.attachment.Role != inspect.RoleAttestation {
		return false
	}

	isLater := newer.position < c.position && !newer.Created.Before(c.Created)
	return newer.isInSeriesOf(c.Attached) && !newer.provesNothing() && isLater
}

package overview

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"pier/images/report"
	"pier/internal/oci"
)

// Tally counts the live images of one or more repositories; see images.Liveness. An index and its platforms are one
// image. Dismissed findings don't count.
type Tally struct {
	Images int
	// BySeverity counts the images that have findings, each under the severity of its worst finding.
	BySeverity report.Counts
	// WithHigh counts the images that have findings of high severity, whether or not they have critical ones too.
	WithHigh int
	// Worst counts the findings of the image that has the most severe ones.
	Worst report.Counts
	// CriticalInUse counts the images that have critical findings and are in use.
	CriticalInUse int

	// Unscanned counts the images that lack a successful vulnerability scan, for at least one of their platforms.
	Unscanned int
	// Unreadable counts the images with a report that is invalid or can't be read now, and Failed those whose last scan
	// failed. Such an image may also have a good report.
	Unreadable, Failed int
	// Incomplete counts the images whose verdict has a caveat: these three groups, and those with a weak scan.
	Incomplete int
	// Dismissed counts the images that have dismissed findings.
	Dismissed int
	// Unsigned counts the images that no known signer has signed, or that lack a signature that a policy requires.
	Unsigned int

	// LastScan and OldestScan are the latest and the earliest time at which an image got its last report from `pier
	// scan run`. They are zero if no image has such a report.
	LastScan, OldestScan time.Time

	// AttachmentTags counts the tags such as sha256-….sig, which lists of tags leave out.
	AttachmentTags uint64

	// Counting is the number of repositories whose counts are still missing or out of date.
	Counting int
}

// Add adds the counts of other repositories.
func (t *Tally) Add(other Tally) {
	t.Images += other.Images
	t.WithHigh += other.WithHigh
	t.CriticalInUse += other.CriticalInUse
	t.Unscanned += other.Unscanned
	t.Unreadable += other.Unreadable
	t.Failed += other.Failed
	t.Incomplete += other.Incomplete
	t.Dismissed += other.Dismissed
	t.Unsigned += other.Unsigned
	t.AttachmentTags += other.AttachmentTags
	t.Counting += other.Counting

	for severity, count := range other.BySeverity {
		t.BySeverity[severity] += count
	}
	if other.Worst.Compare(t.Worst) > 0 {
		t.Worst = other.Worst
	}

	if other.LastScan.After(t.LastScan) {
		t.LastScan = other.LastScan
	}
	t.OldestScan = report.Earliest(t.OldestScan, other.OldestScan)
}

// UsesScanner reports whether `pier scan run` has scanned one of the images, or has tried to.
func (t Tally) UsesScanner() bool { return !t.LastScan.IsZero() || t.Failed > 0 }

// tally returns the counts for this image alone.
func (i *countedImage) tally() Tally {
	if !i.isCounted() {
		return Tally{}
	}

	tally := Tally{Images: 1, Unscanned: 1, Incomplete: oneIf(i.isIncomplete()), Unsigned: oneIf(i.unsigned)}
	if i.scan == nil {
		return tally
	}

	tally.LastScan = i.scan.byScanner
	tally.OldestScan = i.scan.byScanner
	tally.Worst = i.scan.Counts
	tally.WithHigh = oneIf(i.scan.Counts[report.High] > 0)
	tally.CriticalInUse = oneIf(i.inUse && i.scan.Counts[report.Critical] > 0)
	tally.Unscanned = oneIf(!i.scan.Scanned)
	tally.Unreadable = oneIf(i.scan.Unreadable)
	tally.Dismissed = oneIf(i.scan.HasDismissed)
	tally.Failed = oneIf(i.scan.Failure != "")

	for severity, count := range slices.Backward(i.scan.Counts[:]) {
		if count > 0 {
			tally.BySeverity[severity] = 1
			break
		}
	}
	return tally
}

func (i *countedImage) isIncomplete() bool {
	return i.scan == nil || i.scan.Incomplete
}

func oneIf(condition bool) int {
	if condition {
		return 1
	}
	return 0
}

// SecurityView is a snapshot of the Overview that has only what one viewer may see.
type SecurityView struct {
	overview *Overview
	repos    []viewedRepo // sorted by name
	showsUse bool         // see Viewer.SeesInUse
}

// viewedRepo is a repository in a SecurityView.
type viewedRepo struct {
	name   oci.Repo
	wanted overviewBasis
	done   <-chan struct{} // nil unless the repository had to be counted

	counted  *countedRepo
	counting bool
	// showsUntagged reports whether the viewer may learn about the untagged images; see Viewer.
	showsUntagged bool
}

func (v *SecurityView) tallyOf(r *viewedRepo) Tally {
	tally := r.counted.tagged
	tally.AttachmentTags = r.counted.attachmentTags
	tally.Counting = oneIf(r.counting)
	if r.showsUntagged {
		tally.Add(r.counted.untagged)
	}
	if !v.showsUse {
		tally.CriticalInUse = 0
	}
	return tally
}

// Of returns the counts of a repository, which are all zero if the view doesn't include it.
func (v *SecurityView) Of(name oci.Repo) Tally {
	i, found := slices.BinarySearchFunc(v.repos, name, func(repo viewedRepo, name oci.Repo) int {
		return cmp.Compare(repo.name, name)
	})
	if !found {
		return Tally{}
	}
	return v.tallyOf(&v.repos[i])
}

// Total returns the counts of all repositories in the view.
func (v *SecurityView) Total() Tally {
	var total Tally
	for i := range v.repos {
		total.Add(v.tallyOf(&v.repos[i]))
	}
	return total
}

// ByNamespace returns the counts of each top-level namespace. The key "" has the repositories that are in none.
func (v *SecurityView) ByNamespace() map[string]Tally {
	totals := map[string]Tally{}
	for _, repo := range v.repos {
		namespace, _, isNested := strings.Cut(string(repo.name), "/")
		if !isNested {
			namespace = ""
		}

		total := totals[namespace]
		total.Add(v.tallyOf(&repo))
		totals[namespace] = total
	}
	return totals
}

// Withheld returns how many untagged images are live, but are left out because the viewer may not push to their
// repositories. For a viewer who may not know what is in use, only pulls count.
func (v *SecurityView) Withheld() int {
	withheld := 0
	for _, repo := range v.repos {
		if !v.showsUse {
			withheld += repo.counted.pulled
		} else if !repo.showsUntagged {
			withheld += repo.counted.untagged.Images
		}
	}
	return withheld
}

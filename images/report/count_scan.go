package report

import (
	"context"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/images/inspect"
	"pier/internal/oci"
)

// ErrNoScan means that an attachment isn't among the current vulnerability scans of an image.
var ErrNoScan = errors.New("the report has been replaced, exceeds a limit, or isn't a vulnerability scan of this image")

// Scan identifies the scan report of one platform.
type Scan struct {
	Repo oci.Repo
	// Image is the image whose VEX statements apply: the platform itself, or an index that lists it.
	Image, Platform digest.Digest
	// Attachment is the report's manifest.
	Attachment digest.Digest
}

// SummarizeScan is like SummarizeFor, but leaves out all of a platform's scans but one. It returns ErrNoScan, or
// ErrPending if a document that could change the result can't be read yet.
func (r *Reader) SummarizeScan(ctx context.Context, s Scan, trust *Trust) (Summary, error) {
	ctx = inspect.WithBudget(ctx)
	all := ForPlatform(r.SummarizeFor(ctx, s.Repo, s.Image, trust), s.Platform)
	if all.Digest != s.Platform {
		// The index has too many platforms, so it is unknown which of its statements apply.
		all = ForPlatform(r.SummarizeFor(ctx, s.Repo, s.Platform, trust), s.Platform)
		all.Truncated = true
	}
	if all.IsPending() {
		return Summary{}, ErrPending
	}

	one := Summary{Digest: s.Platform, Unreadable: all.Unreadable, Omitted: all.Omitted, Truncated: all.Truncated}
	one.Documents = slices.DeleteFunc(all.Documents, func(document *Attached) bool {
		return document.Kind == KindScan && document.Manifest != s.Attachment
	})

	scan := one.Newest(KindScan)
	if scan == nil || !scan.Scanned {
		return Summary{}, ErrNoScan
	}

	w := r.newWalk(ctx, s.Repo, s.Image, trust)
	w.weighScans(&one)
	one.setResults(w.applyStatements(&one, scan.results()))
	return one, nil
}

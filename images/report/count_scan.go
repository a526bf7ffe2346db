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

// SummarizeScan is like Summarize, but leaves out all of a platform's scans but one. It returns ErrNoScan, or
// ErrPending if a document that could change the result can't be read yet. After an error, done is nil.
func (r *Reader) SummarizeScan(ctx context.Context, s Scan, trust *Trust) (_ Summary, done func(), _ error) {
	ctx = inspect.WithBudget(ctx)
	w := r.newWalk(ctx, Selection{Repo: s.Repo, Image: s.Image, Trust: trust})

	all := forPlatform(w.outline(), s.Platform)
	if all.Digest != s.Platform {
		// The index has too many platforms, so it is unknown which of its statements apply.
		alone := r.newWalk(ctx, Selection{Repo: s.Repo, Image: s.Platform, Trust: trust})
		all = forPlatform(alone.outline(), s.Platform)
		all.Truncated = true
	}
	if all.IsPending() {
		return Summary{}, nil, ErrPending
	}

	one := Summary{Digest: s.Platform, Unreadable: all.Unreadable, Omitted: all.Omitted, Truncated: all.Truncated}
	one.Documents = slices.DeleteFunc(all.Documents, func(document *Attached) bool {
		return document.Kind == KindScan && document.Manifest != s.Attachment
	})

	scan := one.Newest(KindScan)
	if scan == nil || !scan.Scanned {
		return Summary{}, nil, ErrNoScan
	}

	loaded := w.load(slices.Concat([]*Attached{scan}, one.OfKind(KindVEX)), false)
	one.dropFailed(loaded)
	if one.IsPending() {
		loaded.done()
		return Summary{}, nil, ErrPending
	}

	w.weighScans(&one)
	one.setResults(w.applyStatements(&one, scan.results()))
	return one, loaded.done, nil
}

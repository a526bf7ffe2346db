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

// SummarizeScan is like SummarizeFor, but leaves out all of a platform's scans but one. It returns ErrNoScan, or
// ErrPending if a document that could change the result can't be read yet.
func (r *Reader) SummarizeScan(
	ctx context.Context, repo oci.Repo, image, attachment digest.Digest, trust *Trust,
) (Summary, error) {
	ctx = inspect.WithBudget(ctx)
	all := ForPlatform(r.SummarizeFor(ctx, repo, image, trust), image)
	if all.IsPending() {
		return Summary{}, ErrPending
	}

	one := Summary{Digest: image, Unreadable: all.Unreadable, Omitted: all.Omitted, Truncated: all.Truncated}
	one.Documents = slices.DeleteFunc(all.Documents, func(document *Attached) bool {
		return document.Kind == KindScan && document.Manifest != attachment
	})

	scan := one.Newest(KindScan)
	if scan == nil || !scan.Scanned {
		return Summary{}, ErrNoScan
	}

	w := r.newWalk(ctx, repo, image, trust)
	w.weighScans(&one)
	one.setResults(w.applyStatements(&one, scan.results()))
	return one, nil
}

package report

import (
	"context"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
)

// ErrNoScan means that an attachment isn't among the current vulnerability scans of an image.
var ErrNoScan = errors.New("the report has been replaced, exceeds a limit, or isn't a vulnerability scan of this image")

// CountScan counts the findings of one scan, after applying the image's VEX statements. It returns ErrNoScan, or
// ErrPending if a document that could change the result can't be read yet.
func (r *Reader) CountScan(
	ctx context.Context, repo oci.Repo, image, attachment digest.Digest,
) (counts Counts, dismissed int, err error) {
	all := ForPlatform(r.Summarize(ctx, repo, image), image)
	if all.IsPending() {
		return Counts{}, 0, ErrPending
	}

	i := slices.IndexFunc(all.Documents, func(d *Attached) bool { return d.Manifest == attachment && d.Scanned })
	if i < 0 {
		return Counts{}, 0, ErrNoScan
	}

	results := all.Documents[i].results()
	w := &walk{Reader: r, repo: repo, image: image, comparisonsLeft: maxComparisons}
	w.applyVEX(&all, results)

	var one Summary
	one.setResults(results)
	return one.Counts, len(one.Dismissed), nil
}

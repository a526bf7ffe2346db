package report

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/images/inspect"
	"pier/internal/oci"
)

// ReportingBuilds returns the indexes whose scan reports or VEX statements count for a platform that is named directly.
// It returns ErrPending if a document can't be read yet, and the errors of inspect.Inspection.Err.
func (r *Reader) ReportingBuilds(ctx context.Context, repo oci.Repo, platform digest.Digest) ([]digest.Digest, error) {
	w := r.newWalk(ctx, repo, platform, nil)

	attachments, _ := w.inspection.Attachments(platform)
	attachments = slices.DeleteFunc(attachments, func(a inspect.Attachment) bool { return !a.Inherited })

	affectsVerdict := func(document *Attached) bool { return document.Kind == KindScan || document.Kind == KindVEX }

	var builds []digest.Digest
	for _, s := range w.groupBySubject(attachments) {
		s.read(ctx)
		if s.found.IsPending() {
			return nil, ErrPending
		}

		if slices.ContainsFunc(s.found.Documents, affectsVerdict) {
			builds = append(builds, s.attachments[0].Subject)
		}
	}
	return builds, w.inspection.Err()
}

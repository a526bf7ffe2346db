package report

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/images/inspect"
	"pier/internal/oci"
)

// ReportingBuilds returns the indexes whose scan reports or VEX statements count for a platform that is named directly,
// and those that have a document which may be one, but can't be read. If there may be more such indexes, they come
// together with an error.
func (r *Reader) ReportingBuilds(
	ctx context.Context, repo oci.Repo, platform digest.Digest,
) (builds []digest.Digest, unreadable []inspect.UnreadableBuild, _ error) {
	w := r.newWalk(ctx, Selection{Repo: repo, Image: platform})

	attachments, listErr := w.inspection.Attachments(platform)
	attachments = slices.DeleteFunc(attachments, func(a inspect.Attachment) bool { return !a.Borrowed })
	subjects, groupErr := w.groupBySubject(attachments)

	affectsVerdict := func(document *Attached) bool { return document.Kind == KindScan || document.Kind == KindVEX }

	for _, s := range subjects {
		s.read()

		build := s.attachments[0].Subject
		unread := slices.Concat(s.found.Pending, s.found.Unreadable, s.found.Omitted)

		switch {
		case slices.ContainsFunc(s.found.Documents, affectsVerdict):
			builds = append(builds, build)
		case len(unread) > 0:
			err := fmt.Errorf("the attachment %s can't be read", unread[0])
			unreadable = append(unreadable, inspect.UnreadableBuild{Index: build, Err: err})
		}
	}
	return builds, unreadable, cmp.Or(listErr, groupErr, w.inspection.Err())
}

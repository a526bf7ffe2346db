package admin

import (
	"context"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/oci"
)

// restoreTags takes a list of tags out of the trash, and reports those that stay there.
func (rs Repositories) restoreTags(
	ctx context.Context, s *httpguard.Session, in client.RestoreTagsRequest,
) (client.RestoredTags, error) {
	tags, err := parseDeletedTags(in.Tags)
	if err != nil {
		return client.RestoredTags{}, err
	}

	// An outdated state would wrongly report that recently deleted tags aren't in the trash.
	if err := s.Wait(ctx, propose.Latest); err != nil {
		return client.RestoredTags{}, err
	}

	result, err := rs.changes.RestoreTags(ctx, s.Who(), oci.Repo(in.Repository), tags)
	if err != nil {
		return client.RestoredTags{}, err
	}
	warnIfStranded(s, result.Stranded)

	var response client.RestoredTags
	done := client.RestoreTagsRequest{Repository: in.Repository}

	for _, tag := range in.Tags {
		if err := result.Failed[oci.Tag(tag.Tag)]; err != nil {
			response.Failed = append(response.Failed, client.FailedTag{Tag: tag.Tag, Reason: apierr.From(err).Message})
		} else {
			done.Tags = append(done.Tags, tag)
		}
	}

	// The audit log must name only the tags that were restored.
	if len(done.Tags) == 0 {
		return client.RestoredTags{}, result.Failed[tags[0].Tag]
	}

	response.Restored = len(done.Tags)
	return response, setAuditTarget(s, client.RestoreTags.Target(done))
}

func parseDeletedTags(in []client.TagAt) ([]fsm.TagAt, error) {
	if len(in) == 0 || len(in) > client.MaxRestoredTags {
		return nil, invalidf("name 1 to %d tags", client.MaxRestoredTags)
	}

	var tags []fsm.TagAt
	seen := make(map[oci.Tag]bool)

	for _, entry := range in {
		tag, err := oci.ParseTag(entry.Tag)
		if err != nil {
			return nil, err
		}
		if seen[tag] {
			return nil, invalidf("name the tag %s only once", tag)
		}
		seen[tag] = true

		d, err := oci.ParseDigest(entry.Digest)
		if err != nil {
			return nil, err
		}

		tags = append(tags, fsm.TagAt{Tag: tag, Digest: d})
	}

	return tags, nil
}

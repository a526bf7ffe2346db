package admin

import (
	"context"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/images"
	"pier/internal/oci"
)

func (rs Repositories) listCompanions(
	ctx context.Context, s *httpguard.Session, in client.CompanionsRequest,
) ([]client.Companions, error) {
	digests, err := parsePreviewedImages(in.Digests)
	if err != nil {
		return nil, err
	}

	repo := oci.Repo(in.Repository)
	all := []client.Companions{}

	for _, d := range digests {
		platform := images.Reference{Repo: repo, Digest: d}

		// Only those who may push can see deleted and replaced images.
		found, ok, err := rs.images.Builds.Companions(ctx, s.Who(), platform, digests, s.MayPush(repo))
		if err != nil {
			return nil, err
		}
		if !ok {
			continue
		}

		all = append(all, client.Companions{
			Platform:    d.String(),
			Signed:      found.Signed,
			Index:       found.Index.String(),
			Exportable:  found.Exportable,
			Partial:     found.Partial,
			Attestation: found.Attestation.String(),
			LosesSBOM:   found.LosesSBOM,
			Incomplete:  found.Incomplete,
		})
	}
	return all, nil
}

func (rs Repositories) listLeadingTags(
	ctx context.Context, s *httpguard.Session, in client.LeadingTagsRequest,
) (client.LeadingTags, error) {
	d, err := oci.ParseDigest(in.Digest)
	if err != nil {
		return client.LeadingTags{}, invalid(err)
	}

	tags, err := rs.images.Catalog.LeadingTags(ctx, s, oci.Repo(in.Repository), d)
	return client.LeadingTags{
		Image:     tags.Image.String(),
		Own:       tags.Own,
		OfIndexes: tags.OfIndexes,
		Partial:   tags.IsPartial,
	}, err
}

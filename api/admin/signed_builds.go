package admin

import (
	"context"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/images"
	"pier/internal/oci"
)

func (rs Repositories) listSignedBuilds(
	ctx context.Context, s *httpguard.Session, in client.SignedBuildsRequest,
) ([]client.SignedBuild, error) {
	digests, err := parsePreviewedImages(in.Digests)
	if err != nil {
		return nil, err
	}

	repo := oci.Repo(in.Repository)
	builds := []client.SignedBuild{}

	for _, d := range digests {
		platform := images.Reference{Repo: repo, Digest: d}
		build, found, err := rs.images.Signatures.SignedBuild(ctx, s.Who(), platform, digests)
		if err != nil {
			return nil, err
		}
		if !found {
			continue
		}

		// Only those who may push can see deleted and replaced images.
		if !s.MayPush(repo) && !rs.state.IsTagged(repo, build.Index) {
			builds = append(builds, client.SignedBuild{Platform: d.String()})
			continue
		}

		builds = append(builds, client.SignedBuild{
			Platform:   d.String(),
			Index:      build.Index.String(),
			Exportable: build.Exportable,
			Partial:    build.Partial,
		})
	}
	return builds, nil
}

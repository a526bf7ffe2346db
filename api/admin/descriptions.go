package admin

import (
	"context"
	"strings"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/internal/oci"
)

func (rs Repositories) getReadme(_ context.Context, in client.RepositoryName) (client.RepositoryTexts, error) {
	info, err := rs.state.RepoInfo(oci.Repo(in.Repository))
	if err != nil {
		return client.RepositoryTexts{}, err
	}

	readme, err := rs.state.Readme(info.Name)
	readme = strings.TrimPrefix(readme, "\ufeff") // An earlier version may have stored a byte order mark.
	return client.RepositoryTexts{Description: info.Description, Readme: readme}, err
}

func (rs Repositories) setRepository(
	ctx context.Context, s *httpguard.Session, in client.RepositoryChange,
) (client.None, error) {
	return client.None{}, rs.changes.Describe(ctx, s.Who(), oci.Repo(in.Repository), in.Description, in.Readme)
}

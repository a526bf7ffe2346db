package apply

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/internal/oci"
	"pier/internal/pattern"
	"pier/internal/textfile"
)

// maxExportedReadmes limits the total size of the READMEs in an export, so that it stays below yamldoc.MaxSize.
const maxExportedReadmes = 512 << 10

// Repository holds the texts of a repository. A text that the file omits is nil and stays unchanged, so that a file can
// manage the description while people edit the README in the web UI.
type Repository struct {
	Name        string  `json:"name"`
	Description *string `json:"description"`
	Readme      *string `json:"readme"`
	ReadmeFile  string  `json:"readme_file"`
}

func hasTexts(repo client.Repository) bool { return repo.Description != "" || repo.HasReadme }

// repositoryNamespace returns the namespace in whose file the texts of a repository within the scope belong: the
// innermost one that has owners, or else the scope itself.
func (c *cluster) repositoryNamespace(repo client.Repository) string {
	innermost := pattern.Namespace(c.Namespace)
	for _, grant := range c.access.Grants {
		owned, isOwner := auth.OwnedNamespace(grant.Right, grant.Pattern)
		if isOwner && owned.Contains(repo.Name) && innermost.Includes(owned) {
			innermost = owned
		}
	}

	return string(innermost)
}

// readRepositories returns the names of all repositories within the scope, and those with texts that belong in its
// file. There can be many, so they are read only for an export, or if the file has the section.
func (c *cluster) readRepositories(
	ctx context.Context, api *client.Client,
) (exists map[string]bool, described []client.Repository, err error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()

	var request client.RepositoriesRequest
	if c.Namespace != "" {
		request.Pattern = string(pattern.Namespace(c.Namespace).Pattern())
	}

	exists = map[string]bool{}
	for {
		page, err := client.ListRepositories.Do(ctx, api, request)
		if err != nil {
			return nil, nil, err
		}

		for _, repo := range page.Repositories {
			exists[repo.Name] = true
			if hasTexts(repo) {
				described = append(described, repo)
			}
		}

		if page.Next == "" {
			described, _ = c.split("descriptions", described, c.repositoryNamespace)
			return exists, described, nil
		}
		request.After = page.Next
	}
}

// exportRepositories adds the repositories that have texts to the cluster's File.
func (c *cluster) exportRepositories(ctx context.Context, api *client.Client) error {
	_, described, err := c.readRepositories(ctx, api)
	if err != nil {
		return err
	}

	var size, skipped int
	for _, repo := range described {
		entry := Repository{Name: repo.Name}
		if repo.Description != "" {
			entry.Description = &repo.Description
		}

		if repo.HasReadme && size >= maxExportedReadmes {
			skipped++
		} else if repo.HasReadme {
			texts, err := query(ctx, api, client.GetReadme, client.RepositoryName{Repository: repo.Name})
			if err != nil {
				return err
			}
			entry.Readme = &texts.Readme
			size += len(texts.Readme)
		}

		c.Repositories = append(c.Repositories, entry)
	}

	if skipped > 0 {
		c.Omitted = append(c.Omitted,
			fmt.Sprintf("the last %d of the READMEs, which don't fit into the file; `pier repo readme` prints them", skipped))
	}
	return nil
}

// repositories plans the changes to descriptions and READMEs. It neither creates nor deletes a repository.
func (p *planner) repositories(ctx context.Context) []Change {
	if p.file.Repositories == nil {
		return nil
	}

	exists, described, err := p.current.readRepositories(ctx, p.client)
	if err != nil {
		p.errs = append(p.errs, fmt.Errorf("list the repositories: %w", err))
		return nil
	}

	var have []Repository
	for _, repo := range described {
		have = append(have, Repository{Name: repo.Name})
	}

	planned := section[Repository]{
		kind: "description",
		want: p.file.Repositories,
		have: have,
		name: func(entry Repository) string { return entry.Name },
		put: func(c *Change, _ *Repository, entry Repository) error {
			return p.putRepository(ctx, c, entry, exists[entry.Name])
		},
		remove: func(c *Change, old Repository) error {
			c.stage = stageCleanUp
			c.Details = []string{"including its README; the images stay"}
			removal := client.RepositoryChange{Repository: old.Name, Description: new(""), Readme: new("")}
			p.queue(c, client.SetRepository, removal)
			return nil
		},
	}.plan(p)

	changesNothing := func(c Change) bool { return len(c.Details) == 0 }
	return slices.DeleteFunc(slices.Concat(planned.put, planned.removed), changesNothing)
}

func (p *planner) putRepository(ctx context.Context, c *Change, entry Repository, exists bool) error {
	want, err := p.parseRepository(entry)
	if err != nil {
		return err
	}

	// Failing would keep a new cluster from getting the robots that are to push the repository.
	if !exists {
		p.Warn("the repository " + entry.Name + " doesn't exist, so its description and README are skipped; " +
			"apply the file again after the first push")
		return nil
	}

	have, err := query(ctx, p.client, client.GetReadme, client.RepositoryName{Repository: entry.Name})
	if err != nil {
		return err
	}

	if want.Description != nil && *want.Description != have.Description {
		c.Details = append(c.Details, describeDifference("description", have.Description, *want.Description))
	}
	if want.Readme != nil && *want.Readme != have.Readme {
		c.Details = append(c.Details, "readme differs")
	}

	c.stage = stageCleanUp
	request := client.RepositoryChange{Repository: entry.Name, Description: want.Description, Readme: want.Readme}
	p.queue(c, client.SetRepository, request)
	return nil
}

// parseRepository validates an entry, and reads its README file.
func (p *planner) parseRepository(entry Repository) (fsm.DescribeRepository, error) {
	var none fsm.DescribeRepository

	repo, err := oci.ParseRepo(entry.Name)
	if err != nil {
		return none, err
	}
	if !p.Namespace.Contains(entry.Name) {
		return none, fmt.Errorf("the repository lies outside the namespace %s; move the entry to another file", p.Namespace)
	}
	if home := p.current.repositoryNamespace(client.Repository{Name: entry.Name}); home != string(p.Namespace) {
		return none, fmt.Errorf("the entry belongs in the file of the namespace %s; move it there", home)
	}

	if entry.ReadmeFile == "" {
		return images.ParseTexts(repo, entry.Description, entry.Readme)
	}
	if entry.Readme != nil {
		return none, errors.New("use either readme or readme_file")
	}

	path, err := locate(entry.ReadmeFile, p.Dir, nil, "")
	if err != nil {
		return none, fmt.Errorf("readme_file must name a file in or below the directory of the YAML file: %w", err)
	}

	readme, err := textfile.Read(path, fsm.MaxReadme)
	if err != nil {
		return none, err
	}
	if err := readme.Check(); err != nil {
		return none, err
	}
	return images.ParseTexts(repo, entry.Description, &readme.Text)
}

package harbor

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/images/remote"
	"pier/images/transfer"
)

// listing implements transfer.Listing.
type listing struct {
	client   *remote.Client
	projects func() ([]project, error)

	checked sync.Map // the names of the projects whose retention has been examined

	mu       sync.Mutex
	warn     func(string)
	warnings []string
}

// FindListing returns the listing of a registry that is Harbor, and nil for any other. The listing calls warn for what
// it leaves out, and for each listed project in which an import could mislead Harbor's retention.
func FindListing(ctx context.Context, c *remote.Client, warn func(string)) transfer.Listing {
	// The first test also works behind a proxy that hides the API, and the second behind one that handles the logins.
	if !mentions(ctx, c, "/v2/", `service="harbor-registry"`) && !mentions(ctx, c, apiPath+"/systeminfo", `"auth_mode"`) {
		return nil
	}

	projects := sync.OnceValues(func() (projects []project, err error) {
		err = list(ctx, c, "/projects", &projects)
		return projects, err
	})
	return &listing{client: c, projects: projects, warn: warn}
}

// mentions reports whether the response to an anonymous request has a text in its challenge or near its start.
func mentions(ctx context.Context, c *remote.Client, path, text string) bool {
	ctx, cancel := context.WithTimeout(ctx, remote.LongTimeout)
	defer cancel()

	response, err := c.Get(ctx, path, false)
	if err != nil {
		return false
	}
	defer func() { _ = response.Body.Close() }()

	body, _ := io.ReadAll(io.LimitReader(response.Body, 4096))
	return strings.Contains(response.Header.Get("WWW-Authenticate")+string(body), text)
}

// warnOnce passes a warning on, unless it is a repetition.
func (l *listing) warnOnce(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if text := fmt.Sprintf(format, args...); !slices.Contains(l.warnings, text) {
		l.warnings = append(l.warnings, text)
		l.warn(text)
	}
}

// projectOf returns the project of a repository, or the zero value if Harbor doesn't list it.
func (l *listing) projectOf(repo string) project {
	projects, _ := l.projects()
	for _, p := range projects {
		if strings.HasPrefix(repo, p.Name+"/") {
			return p
		}
	}
	return project{}
}

// Repositories leaves out the proxy caches, because Pier would never update their imported tags.
func (l *listing) Repositories(ctx context.Context) (names []string, _ error) {
	var repositories []repository
	_, projectsErr := l.projects()
	err := errors.Join(projectsErr, list(ctx, l.client, "/repositories?sort=repository_id", &repositories))
	if errors.Is(err, errRefused) {
		l.warnOnce("Harbor's API doesn't list repositories, so the import misses those with only untagged images")
		return nil, errors.ErrUnsupported
	}

	// With a wrong password, Harbor lists the public repositories as if they were all.
	if _, err := get(ctx, l.client, "/users/current/permissions", new(any)); errors.Is(err, errLogin) {
		return nil, err
	}

	for _, r := range repositories {
		name, isBelow := l.client.Name().Relative(r.Name)
		if p := l.projectOf(r.Name); isBelow && p.RegistryID != 0 {
			l.warnOnce("the project %q is a proxy cache, and is left out", p.Name)
		} else if isBelow {
			names = append(names, name)
		}
	}
	return names, err
}

// Images lacks the platforms of indexes and the attachments, which a transfer finds by itself.
func (l *listing) Images(ctx context.Context, repo string) (images []transfer.Image, _ error) {
	repo = l.client.Name().Absolute(repo)
	projectName, _, _ := strings.Cut(repo, "/")
	if _, isChecked := l.checked.LoadOrStore(projectName, true); !isChecked {
		l.checkRetention(ctx, projectName)
	}

	var artifacts []struct {
		Digest digest.Digest
		Size   int64
		Tags   []struct {
			Name   string
			Pushed time.Time `json:"push_time"`
		}
	}

	err := list(ctx, l.client, artifactsPath(repo), &artifacts)
	if errors.Is(err, errRefused) {
		l.warnOnce("this account may not list the artifacts of %q, so the import misses untagged images and push times "+
			"there, and a dry run misses sizes; give it Harbor's permission List Artifact", projectName)
		return nil, errors.ErrUnsupported
	}

	for _, a := range artifacts {
		for _, tag := range a.Tags {
			images = append(images, transfer.Image{Tag: tag.Name, Digest: a.Digest, Pushed: tag.Pushed, Size: a.Size})
		}
		if len(a.Tags) == 0 {
			images = append(images, transfer.Image{Digest: a.Digest, Size: a.Size})
		}
	}
	return images, err
}

// artifactsPath returns the path that lists a repository. Harbor wants the slashes of a nested name escaped twice.
func artifactsPath(repo string) string {
	projectName, name, _ := strings.Cut(repo, "/")
	return "/projects/" + projectName + "/repositories/" + url.PathEscape(url.PathEscape(name)) + "/artifacts?sort=id"
}

// checkRetention warns if a project's retention may depend on pull times. A transfer lists all repositories before it
// copies anything, so the warning precedes the first pull.
func (l *listing) checkRetention(ctx context.Context, name string) {
	const advice = "an import counts as a pull of every image, so that retention must not run in Harbor afterwards"

	p := l.projectOf(name + "/")
	policy, err := readRetention(ctx, l.client, p)
	dependsOnPulls := func(r rule) bool {
		return !r.Disabled && (strings.Contains(r.Template, "Pull") || r.Template == "latestActiveK")
	}

	if err != nil || p.Name == "" {
		l.warnOnce("the retention of %q can't be read, and may depend on pulls; %s", name, advice)
	} else if slices.ContainsFunc(policy.Rules, dependsOnPulls) {
		l.warnOnce("the retention of %q depends on pulls; %s", name, advice)
	}
}

package harbor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"pier/images/remote"
)

const (
	apiPath        = "/api/v2.0"
	requestTimeout = 2 * time.Minute
	maxResponse    = 64 << 20
	// pageSize is the most that Harbor allows.
	pageSize = 100
	maxPages = 10_000
)

// errRefused means that the account may not make a request, or that a proxy doesn't pass it on.
var errRefused = errors.New("refused")

var errLogin = fmt.Errorf("the login was %w; check --user and the password", errRefused)

// get decodes the response for a path below /api/v2.0, and returns its header.
func get(ctx context.Context, c *remote.Client, path string, result any) (http.Header, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	response, err := c.Get(ctx, apiPath+path, true)
	if err != nil {
		return nil, fmt.Errorf("read Harbor's %s: %w", path, err)
	}
	defer func() { _ = response.Body.Close() }()

	switch status := response.StatusCode; status {
	case http.StatusOK:
		err = json.NewDecoder(io.LimitReader(response.Body, maxResponse)).Decode(result)
	case http.StatusUnauthorized:
		err = errLogin
	case http.StatusForbidden, http.StatusNotFound, http.StatusFound:
		err = fmt.Errorf("%w with status %d", errRefused, status)
	default:
		err = fmt.Errorf("status %d; try again later", status)
	}

	if err != nil {
		return nil, fmt.Errorf("read Harbor's %s: %w", path, err)
	}
	return response.Header, nil
}

// list reads all pages of a list, and never returns a part of it.
func list[T any](ctx context.Context, c *remote.Client, path string, result *[]T) error {
	separator := "?"
	if strings.Contains(path, separator) {
		separator = "&"
	}

	var all []T
	var previousTotal int
	for number := 1; number <= maxPages; number++ {
		var page []T
		header, err := get(ctx, c, fmt.Sprintf("%s%spage=%d&page_size=%d", path, separator, number, pageSize), &page)
		if err != nil {
			return err
		}

		// A deletion shifts the pages, which makes them skip another entry.
		total, err := strconv.Atoi(header.Get("X-Total-Count"))
		if err != nil || total < previousTotal {
			break
		}
		previousTotal = total

		all = append(all, page...)
		if len(all) >= total {
			*result = all
			return nil
		}
		if len(page) == 0 {
			break
		}
	}
	return fmt.Errorf("read Harbor's %s: the list is incomplete, or has changed meanwhile; run the command again", path)
}

// The following types have those fields of Harbor's responses that Pier needs.

type project struct {
	ID   int `json:"project_id"`
	Name string
	// RegistryID is the upstream of a proxy cache, and 0 for other projects.
	RegistryID int `json:"registry_id"`
	Metadata   map[string]string
	Allowlist  allowlist `json:"cve_allowlist"`
}

func (p project) pattern() string { return p.Name + "/**" }

type repository struct {
	Name        string // with the project's name
	Description string
}

type allowlist struct {
	ExpiresAt int64 `json:"expires_at"` // in Unix seconds, or 0 for never
	Items     []struct {
		ID string `json:"cve_id"`
	}
}

type retentionPolicy struct {
	Algorithm string
	Rules     []rule
	Trigger   struct{ Settings struct{ Cron string } }

	// isOfCache is set for a proxy cache, whose repositories are mirrored in Pier.
	isOfCache bool
}

// isScheduled reports whether Harbor runs the rules by itself, and combines them in the only way that Pier knows.
func (p retentionPolicy) isScheduled() bool {
	return p.Trigger.Settings.Cron != "" && p.Algorithm == "or"
}

// rule is a rule for retention or for immutability.
type rule struct {
	Disabled bool
	Template string
	Params   map[string]any
	Tags     []selector                      `json:"tag_selectors"`
	Scope    struct{ Repository []selector } `json:"scope_selectors"`
}

// readRetention returns a project's retention policy, which has no rules if the project has none.
func readRetention(ctx context.Context, c *remote.Client, p project) (policy retentionPolicy, err error) {
	if id := p.Metadata["retention_id"]; id != "" {
		_, err = get(ctx, c, "/retentions/"+id, &policy)
	}

	policy.isOfCache = p.RegistryID != 0
	return policy, err
}

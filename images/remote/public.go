package remote

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"time"
)

// Public returns a new client that finds only what the registry shows to everyone, and reports content that needs a
// login as ErrNotFound. It shares the connections and the Health of c, but the registry's rate limit for the manifests
// of strangers neither counts as that of the account, nor pauses the account's requests.
func (c *Client) Public() *Client {
	cfg := c.cfg
	cfg.User = ""
	cfg.Password = ""
	cfg.Helpers = nil

	public := New(cfg, c.health)
	public.transport = c.transport
	public.account = c
	return public
}

func (c *Client) seesOnlyPublic() bool {
	return c.account != nil
}

// ProveManifest returns nil if the registry shows a manifest to this client's own credentials. Unlike StatManifest, it
// never lets the account help a public client. It fails with ErrNotFound or an *Error.
func (c *Client) ProveManifest(ctx context.Context, repo, ref string) error {
	_, err := c.statDirectly(ctx, repo, ref, false)
	return err
}

// statPublicManifest looks a manifest up anonymously. While the rate limit for strangers prevents that, the account
// looks it up, and an anonymous list of tags has to show afterwards that the repository is still public.
func (c *Client) statPublicManifest(ctx context.Context, repo, ref string, trustsHead bool) (Manifest, error) {
	isLimited := func() bool { return time.Now().Unix() < c.limitedUntil.Load() }

	if !isLimited() {
		m, err := c.statDirectly(ctx, repo, ref, trustsHead)
		if failure, ok := errors.AsType[*Error](err); !ok || !failure.IsRateLimit() || !isLimited() {
			return m, err
		}
	}

	m, err := c.account.statDirectly(ctx, repo, ref, trustsHead)
	if IsOutage(err) {
		return Manifest{}, err
	}

	if err := c.confirmTags(ctx, repo); err != nil {
		return Manifest{}, err
	}
	return m, err
}

// confirmTags returns ErrNotFound unless the registry lists at least one tag of a repository.
func (c *Client) confirmTags(ctx context.Context, repo string) error {
	var page struct {
		Tags []string `json:"tags"`
	}

	err := c.list(ctx, repo, func(ctx context.Context) error {
		resp, err := c.send(ctx, http.MethodGet, repo, "/tags/list?n=1", http.Header{})
		if err != nil {
			return err
		}
		defer discard(resp)

		return json.NewDecoder(io.LimitReader(resp.Body, maxListBytes)).Decode(&page)
	})
	if err == nil && len(page.Tags) == 0 {
		return ErrNotFound
	}
	return err
}

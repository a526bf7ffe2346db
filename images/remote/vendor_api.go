package remote

import (
	"context"
	"net/http"
)

// Get sends a request to a path of the registry's host, for a vendor's own API beside /v2. With login, it sends the
// credentials for basic authentication. Get returns a response of any status, whose body the caller must close, and
// fails only if there is no response, or if the credential helper fails.
func (c *Client) Get(ctx context.Context, path string, login bool) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, c.base.String()+path, nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("User-Agent", "pier/"+c.cfg.Version)

	if login && !c.isAnonymous() {
		credential, err := (&attempt{client: c}).credential(ctx, c.base.Host)
		if err != nil {
			return nil, err
		}
		request.SetBasicAuth(credential.Username, credential.Password)
	}

	// The transport follows no redirect, which could lead the credentials elsewhere.
	return c.transport.RoundTrip(request)
}

// Name returns the registry's name, to whose path the Client's repository names are relative.
func (c *Client) Name() Name { return c.cfg.Name }

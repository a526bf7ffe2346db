package mirror

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"sync"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/egress"
)

// ErrDown says that a Reader's registry has stopped answering, or limits requests.
var ErrDown = errors.New("try again later")

// Reader reads a registry outside a node, for `pier import`. If the registry lacks something, the error matches
// fs.ErrNotExist. It is safe for concurrent use.
type Reader struct {
	client      *client
	noReferrers sync.Map // repositories that lack the endpoint
}

// NewReader checks that a registry answers and accepts the login. The argument dial may be nil.
func NewReader(ctx context.Context, u Upstream, version string, dial egress.DialFunc) (*Reader, error) {
	m := &Mirror{cfg: Config{Version: version, Dial: dial}}
	u.As, u.Timeout = "", patience
	u, err := m.Complete(ctx, u)
	if err != nil {
		return nil, err
	}
	r := &Reader{client: newClient(u, &health{}, m.cfg)}
	if err = r.client.ping(ctx); err == nil {
		return r, nil
	}
	hint := ""
	if statusOf(err) == http.StatusUnauthorized {
		hint = "; check --user and the password"
	}
	return nil, errors.Join(fmt.Errorf("%s: %s%s", u.Name, reasonOf(err), hint), r.Close())
}

// Close closes idle connections.
func (r *Reader) Close() error {
	r.client.transport.CloseIdleConnections()
	return nil
}

// explain turns an error of the client into one for a user.
func (r *Reader) explain(ctx context.Context, err error) error {
	failure, ok := errors.AsType[*Error](err)
	switch {
	case err == errNotFound:
		return fs.ErrNotExist
	case !ok:
		return err
	case failure.Status == http.StatusTooManyRequests || failure.general && r.client.ping(ctx) != nil:
		return fmt.Errorf("%s: %s; %w", r.client.Name, failure.Reason, ErrDown)
	}
	return fmt.Errorf("%s: %s", r.client.Name, failure.Reason)
}

// isUnsupported reports whether an error says that the registry doesn't offer a list, or not to this login.
func isUnsupported(err error) bool {
	failure, _ := err.(*Error)
	return err == errNotFound || failure != nil && failure.Status/100 == 4 && !failure.general
}

// Repositories returns the registry's catalog.
func (r *Reader) Repositories(ctx context.Context) (names []string, err error) {
	all, err := r.client.catalog(patiently(ctx))
	if isUnsupported(err) {
		return nil, fmt.Errorf("%s doesn't list its repositories for this login; name each of them", r.client.Name)
	}
	if err == nil && len(all) == 0 && r.client.User == "" {
		return nil, fmt.Errorf("%s lists no repositories without a login; add --user", r.client.Name)
	}
	for _, name := range all {
		names = append(names, string(name))
	}
	return names, r.explain(ctx, err)
}

// Tags returns the tags of a repository.
func (r *Reader) Tags(ctx context.Context, repo string) ([]fsm.Tag, error) {
	all, err := r.client.tags(patiently(ctx), fsm.Repo(repo))
	return all, r.explain(ctx, err)
}

// Manifest returns a manifest by its tag or its digest.
func (r *Reader) Manifest(ctx context.Context, repo, reference string) (mediaType string, body []byte, err error) {
	m, err := r.client.getManifest(patiently(ctx), fsm.Repo(repo), reference)
	return m.MediaType, m.Body, r.explain(ctx, err)
}

// Blob opens a blob and returns its size, or -1. The caller must limit and check its bytes.
func (r *Reader) Blob(ctx context.Context, repo string, d digest.Digest) (io.ReadCloser, int64, error) {
	ctx = patiently(ctx)
	resp, err := r.client.send(ctx, http.MethodGet, fsm.Repo(repo), "/blobs/"+d.String(), http.Header{})
	if err != nil {
		return nil, 0, r.explain(ctx, r.client.judge(ctx, kindBlobs, err))
	}
	return resp.Body, resp.ContentLength, nil
}

// CheckBlob returns nil if the repository has a blob.
func (r *Reader) CheckBlob(ctx context.Context, repo string, d digest.Digest) error {
	_, err := r.client.statBlob(patiently(ctx), fsm.Repo(repo), d)
	return r.explain(ctx, err)
}

// Referrers returns the referrers of a manifest. A registry without the endpoint has none: its clients use tags.
func (r *Reader) Referrers(ctx context.Context, repo string, d digest.Digest) (found []digest.Digest, err error) {
	if _, known := r.noReferrers.Load(repo); known {
		return nil, nil
	}
	all, err := r.client.referrers(patiently(ctx), fsm.Repo(repo), d, false)
	if isUnsupported(err) {
		r.noReferrers.Store(repo, true)
		return nil, nil
	}
	for _, referrer := range all {
		found = append(found, referrer.Digest)
	}
	return found, r.explain(ctx, err)
}

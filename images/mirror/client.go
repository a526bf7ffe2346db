package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/errdef"
	"oras.land/oras-go/v2/registry"
	"oras.land/oras-go/v2/registry/remote"
	"oras.land/oras-go/v2/registry/remote/auth"
	"oras.land/oras-go/v2/registry/remote/errcode"

	"pier/fsm"
	"pier/internal/egress"
)

const (
	// patience is how long Pier waits for the header of a blob, and for each answer while no client waits.
	patience = 30 * time.Second
	// listTime bounds the time for a manifest or a whole list.
	listTime = 2 * time.Minute
	// maxListed bounds the tags of a repository and the repositories of an upstream, and maxPages their pages.
	maxListed, maxPages = 100_000, 2000
	maxReferrers        = 1000
	// maxListBytes bounds one page of tags or repositories. distribution sends all tags at once.
	maxListBytes = 8 << 20
	// maxFetches is how many manifests and lists this node reads from one upstream at a time.
	maxFetches = 16
)

const acceptedTypes = fsm.TypeOCIIndex + ", " + fsm.TypeOCIManifest + ", " + fsm.TypeDockerList + ", " +
	fsm.TypeDockerManifest + ", */*;q=0.1"

// client asks one upstream. Its methods return errNotFound, or an *Error. It is safe for concurrent use.
type client struct {
	Upstream
	health    *health
	transport *http.Transport
	http      *auth.Client
	answers   *answerCache
	fetches   chan struct{} // has an element for each manifest or list that is being read
}

func newClient(u Upstream, h *health, cfg Config) *client {
	c := &client{Upstream: u, health: h, answers: newAnswerCache(), fetches: make(chan struct{}, maxFetches)}
	c.transport = egress.NewTransport(u.Network, u.CA, cfg.Dial)
	_, host, _ := strings.Cut(u.URL, "://")
	c.http = &auth.Client{
		Client: &http.Client{Transport: c}, Cache: auth.NewCache(), ClientID: "pier-mirror",
		Header:               http.Header{"User-Agent": {"pier/" + cfg.Version}},
		BlockedRealmPrefixes: []netip.Prefix{}, // the transport guards all requests
	}
	if u.User != "" {
		c.http.Credential = auth.StaticCredential(host, auth.Credential{Username: u.User, Password: u.Password})
	}
	return c
}

type patientKey struct{}

// patiently marks work that no client waits for. It waits longer for answers, and its failures delay no pulls.
func patiently(ctx context.Context) context.Context {
	return context.WithValue(ctx, patientKey{}, true)
}

func isPatient(ctx context.Context) bool { return ctx.Value(patientKey{}) != nil }

// RoundTrip sends one request, also to a token service or after a redirect, and limits the time until its answer. For
// all but blobs, it limits the pauses in the body too.
func (c *client) RoundTrip(r *http.Request) (*http.Response, error) {
	limit, first := c.Timeout, r
	for first.Response != nil {
		first = first.Response.Request
	}
	_, isBlob := first.Header["Range"]
	if isBlob || isPatient(r.Context()) {
		limit = patience
	}
	ctx, cancel := context.WithCancelCause(r.Context())
	body := &timedBody{ctx: ctx, cancel: cancel, limit: limit}
	body.timer = time.AfterFunc(limit, func() { cancel(fmt.Errorf("it sent nothing for %s", limit)) })
	resp, err := c.transport.RoundTrip(r.WithContext(ctx))
	body.timer.Stop()
	if err != nil {
		defer cancel(nil)
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	c.health.observe(resp)
	body.ReadCloser, resp.Body, resp.Request = resp.Body, body, r
	return resp, nil
}

// timedBody is the body of an answer. It fails if a read takes longer than limit.
type timedBody struct {
	io.ReadCloser
	ctx    context.Context
	cancel context.CancelCauseFunc
	timer  *time.Timer
	limit  time.Duration
}

func (b *timedBody) Read(p []byte) (int, error) {
	b.timer.Reset(b.limit)
	defer b.timer.Stop()
	n, err := b.ReadCloser.Read(p)
	if err != nil && err != io.EOF {
		err = cmp.Or(context.Cause(b.ctx), err)
	}
	return n, err
}

func (b *timedBody) Close() error {
	defer b.cancel(nil)
	return b.ReadCloser.Close()
}

// repository returns the library's client for lists.
func (c *client) repository(repo fsm.Repo) *remote.Repository {
	scheme, host, _ := strings.Cut(c.URL, "://")
	return &remote.Repository{
		Client: c.http, Reference: registry.Reference{Registry: host, Repository: c.remoteName(repo)},
		PlainHTTP: scheme == "http", TagListMaxPages: maxPages, ReferrerListMaxPages: maxPages,
	}
}

// send makes a request for a manifest or a blob. The library's own methods can't begin at an offset, and need headers
// that not all registries send.
func (c *client) send(
	ctx context.Context, method string, repo fsm.Repo, path string, header http.Header,
) (*http.Response, error) {
	ctx = auth.AppendRepositoryScope(ctx, c.repository(repo).Reference, auth.ActionPull)
	req, err := http.NewRequestWithContext(ctx, method, c.URL+"/v2/"+c.remoteName(repo)+path, nil)
	if err != nil {
		return nil, err
	}
	req.Header = header
	resp, err := c.http.Do(req)
	if err == nil && resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusPartialContent {
		_, _ = io.CopyN(io.Discard, resp.Body, 4<<10) // so that the connection can be used again
		_ = resp.Body.Close()
		return nil, &errcode.ErrorResponse{URL: req.URL, StatusCode: resp.StatusCode}
	}
	return resp, err
}

// ping asks whether the registry answers, and accepts the login.
func (c *client) ping(ctx context.Context) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.URL+"/v2/", nil)
	if err != nil {
		return err
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	// Some registries refuse an anonymous token here, and accept it for public repositories.
	anonymous := c.User == "" && strings.HasPrefix(resp.Request.Header.Get("Authorization"), "Bearer ")
	if resp.StatusCode != http.StatusOK && !(anonymous && resp.StatusCode == http.StatusUnauthorized) {
		return &errcode.ErrorResponse{URL: req.URL, StatusCode: resp.StatusCode}
	}
	return nil
}

// manifest is what an upstream says about a manifest. Body is nil after a HEAD.
type manifest struct {
	Digest    digest.Digest `json:"digest"`
	MediaType string        `json:"mediaType"`
	Size      int64         `json:"size"`
	Body      []byte        `json:"-"`
}

// statManifest asks for a tag or a digest by HEAD, which Docker Hub doesn't count as a pull. If the answer lacks
// something, it gets the manifest.
func (c *client) statManifest(ctx context.Context, repo fsm.Repo, ref string) (m manifest, err error) {
	err = c.ask(ctx, kindManifests, func(ctx context.Context) error {
		resp, err := c.send(ctx, http.MethodHead, repo, "/manifests/"+ref, http.Header{"Accept": {acceptedTypes}})
		if err != nil {
			return err
		}
		m.MediaType, _, _ = mime.ParseMediaType(resp.Header.Get("Content-Type"))
		m.Digest, _ = fsm.ParseDigest(resp.Header.Get("Docker-Content-Digest"))
		m.Size = resp.ContentLength
		return resp.Body.Close()
	})
	asked, _ := fsm.ParseDigest(ref)
	if err == nil && (m.Digest == "" || m.Size <= 0 || m.MediaType == "" || asked != "" && asked != m.Digest) {
		return c.getManifest(ctx, repo, ref)
	}
	return m, err
}

// getManifest gets a manifest. If ref is a digest, the bytes must match it.
func (c *client) getManifest(ctx context.Context, repo fsm.Repo, ref string) (m manifest, err error) {
	err = c.fetch(ctx, kindManifests, func(ctx context.Context) error {
		resp, err := c.send(ctx, http.MethodGet, repo, "/manifests/"+ref, http.Header{"Accept": {acceptedTypes}})
		if err != nil {
			return err
		}
		defer func() { _ = resp.Body.Close() }()
		if m.Body, err = io.ReadAll(io.LimitReader(resp.Body, fsm.MaxManifest+1)); err != nil {
			return err
		}
		if len(m.Body) > fsm.MaxManifest {
			return invalidContent("its manifest is larger than 4 MiB")
		}
		m.MediaType, _, _ = mime.ParseMediaType(resp.Header.Get("Content-Type"))
		m.Digest, m.Size = digest.FromBytes(m.Body), int64(len(m.Body))
		if d, err := fsm.ParseDigest(ref); err == nil {
			if m.Digest = d.Algorithm().FromBytes(m.Body); m.Digest != d {
				return invalidContent("it sent wrong bytes for the manifest " + ref)
			}
		}
		return nil
	})
	if err == nil {
		c.health.fetched.Add(m.Size)
	}
	return m, err
}

// statBlob returns the size of a blob, which proves that the upstream's repository has it.
func (c *client) statBlob(ctx context.Context, repo fsm.Repo, d digest.Digest) (size int64, err error) {
	err = c.ask(ctx, kindBlobs, func(ctx context.Context) error {
		resp, err := c.send(ctx, http.MethodHead, repo, "/blobs/"+d.String(), http.Header{})
		if err != nil {
			return err
		}
		if size = resp.ContentLength; size < 0 {
			err = invalidContent("it doesn't tell the size of the layer " + d.String())
		}
		return errors.Join(err, resp.Body.Close())
	})
	return size, err
}

// openBlob returns the bytes of a blob from an offset on. They are not checked.
func (c *client) openBlob(ctx context.Context, repo fsm.Repo, d digest.Digest, offset int64) (io.ReadCloser, error) {
	header := http.Header{"Range": nil} // an empty list sends no header, and tells RoundTrip that this is a blob
	if offset > 0 {
		header.Set("Range", fmt.Sprintf("bytes=%d-", offset))
	}
	resp, err := c.send(ctx, http.MethodGet, repo, "/blobs/"+d.String(), header)
	if err = c.judge(ctx, kindBlobs, err); err != nil {
		return nil, err
	}
	body := countingBody{resp.Body, c.health}
	if resp.StatusCode == http.StatusOK { // the upstream ignores ranges
		_, err = io.CopyN(io.Discard, body, offset)
	} else if !strings.HasPrefix(resp.Header.Get("Content-Range"), fmt.Sprintf("bytes %d-", offset)) {
		err = invalidContent("it sent another range of the layer " + d.String())
	}
	if err != nil {
		return nil, errors.Join(c.judge(ctx, kindBlobs, err), body.Close())
	}
	return body, nil
}

type countingBody struct {
	io.ReadCloser
	health *health
}

func (b countingBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.health.fetched.Add(int64(n))
	return n, err
}

// collect returns a function for the pages of a list. It appends the entries that parse accepts to all.
func collect[T any](all *[]T, parse func(string) (T, bool)) func([]string) error {
	entries, pages := 0, 0
	return func(page []string) error {
		if entries, pages = entries+len(page), pages+1; entries > maxListed || pages > maxPages {
			return invalidContent(fmt.Sprintf("its list has more than %d entries or %d pages", maxListed, maxPages))
		}
		for _, text := range page {
			if entry, ok := parse(text); ok {
				*all = append(*all, entry)
			}
		}
		return nil
	}
}

// tags returns the tags of a repository in byte order.
func (c *client) tags(ctx context.Context, repo fsm.Repo) (all []fsm.Tag, err error) {
	err = c.fetch(ctx, kindLists, func(ctx context.Context) error {
		lister := c.repository(repo)
		lister.MaxMetadataBytes = maxListBytes
		return lister.Tags(ctx, "", collect(&all, func(text string) (fsm.Tag, bool) {
			tag, err := fsm.ParseTag(text)
			return tag, err == nil
		}))
	})
	slices.Sort(all)
	return slices.Compact(all), err
}

// catalog returns the names here of all repositories of the upstream.
func (c *client) catalog(ctx context.Context) (all []fsm.Repo, err error) {
	err = c.fetch(ctx, kindLists, func(ctx context.Context) error {
		lister := remote.Registry{RepositoryOptions: remote.RepositoryOptions{Client: c.http, MaxMetadataBytes: maxListBytes}}
		scheme, host, _ := strings.Cut(c.URL, "://")
		lister.Reference.Registry, lister.PlainHTTP = host, scheme == "http"
		return lister.Repositories(ctx, "", collect(&all, c.localName))
	})
	return all, err
}

// referrers returns the manifests that refer to a digest. With fallback, it reads the index under the digest's tag if
// the upstream lacks the endpoint; without, it returns errNotFound then.
func (c *client) referrers(
	ctx context.Context, repo fsm.Repo, d digest.Digest, fallback bool,
) (all []fsm.Descriptor, err error) {
	err = c.fetch(ctx, kindLists, func(ctx context.Context) error {
		lister, size := c.repository(repo), 0
		if !fallback {
			_ = lister.SetReferrersCapability(true)
		}
		err := lister.Referrers(ctx, v1.Descriptor{Digest: d}, "", func(page []v1.Descriptor) error {
			for _, p := range page {
				size += len(p.MediaType) + len(p.ArtifactType) + len(fmt.Sprint(p.Annotations))
				if len(all) == maxReferrers || size > fsm.MaxManifest {
					return invalidContent(fmt.Sprintf("it lists more than %d referrers, or 4 MiB of them", maxReferrers))
				}
				if _, err := fsm.ParseDigest(string(p.Digest)); err == nil {
					all = append(all, fsm.Descriptor{
						MediaType: p.MediaType, Digest: p.Digest, Size: p.Size, ArtifactType: p.ArtifactType,
						Annotations: p.Annotations,
					})
				}
			}
			return nil
		})
		if errors.Is(err, errdef.ErrUnsupported) {
			return errdef.ErrNotFound
		}
		return err
	})
	return all, err
}

// fetch is ask for requests with large answers. It waits for its turn, so that their memory is bounded.
func (c *client) fetch(ctx context.Context, k kind, do func(context.Context) error) error {
	release, err := acquire(ctx, c.fetches)
	if err != nil {
		return err
	}
	defer release()
	return c.ask(ctx, k, do)
}

// ask makes the requests of do, unless the upstream rests.
func (c *client) ask(ctx context.Context, k kind, do func(context.Context) error) error {
	if err := c.health.resting(k, isPatient(ctx)); err != nil {
		return err
	}
	bounded, cancel := context.WithTimeoutCause(ctx, listTime, invalidContent("its answer doesn't end"))
	defer cancel()
	err := do(bounded)
	if err != nil && ctx.Err() == nil {
		err = cmp.Or(context.Cause(bounded), err)
	}
	if k == kindLists && errors.Is(err, io.ErrUnexpectedEOF) { // the library stops reading at its limit
		err = invalidContent(fmt.Sprintf("its list breaks off, or is larger than %d MiB", maxListBytes>>20))
	}
	return c.judge(ctx, k, err)
}

// judge records the result of a request, and turns its error into errNotFound or an *Error.
func (c *client) judge(ctx context.Context, k kind, err error) error {
	if err != nil && ctx.Err() != nil {
		return ctx.Err()
	}
	status := statusOf(err)
	if err == nil || status == http.StatusNotFound {
		c.health.answered(k)
		if err != nil {
			return errNotFound
		}
		return nil
	}
	failure := &Error{Upstream: c.Name, Status: status, Reason: reasonOf(err), RetryAfter: restTime}
	_, invalid := errors.AsType[invalidContent](err)
	_, unreachable := errors.AsType[*url.Error](err)
	refused := status == http.StatusUnauthorized || status == http.StatusForbidden
	// Docker Hub refuses a name that doesn't exist. One client's typo must not stop the pulls of others.
	if refused && c.ping(ctx) == nil {
		failure.Reason += ": the repository doesn't exist, or needs another login"
		return failure
	}
	if !invalid && (refused || unreachable || status == http.StatusTooManyRequests || status >= 500) {
		failure.general = true
		c.health.failed(k, failure, isPatient(ctx))
	}
	return failure
}

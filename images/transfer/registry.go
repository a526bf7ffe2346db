package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/images/remote"
	"pier/internal/cafile"
)

// ErrSourceDown ends a transfer whose source registry has stopped responding, or is rate-limiting requests.
var ErrSourceDown = errors.New("try again later")

// ErrUnreachable matches the error with which Connect says that no connection to a registry could be established.
var ErrUnreachable = errors.New("the registry is unreachable")

type unreachableError string

func (e unreachableError) Error() string { return string(e) }
func (e unreachableError) Unwrap() error { return ErrUnreachable }

// registry is a Source that reads another registry over the network.
type registry struct {
	name      remote.Name
	anonymous bool
	client    *remote.Client
	listing   Listing // nil for most registries
}

// Connect returns a client for the registry that a user has named. It fails if the options are invalid, or if the
// registry is unreachable.
func Connect(ctx context.Context, text string, o OpenOptions) (*remote.Client, error) {
	cfg, err := registryConfig(text, o)
	if err != nil {
		return nil, err
	}

	cfg, err = remote.Locate(ctx, cfg)
	if err != nil {
		return nil, err
	}

	if len(cfg.Helpers) > 0 && (cfg.Helpers.For(cfg.URL) == nil || cfg.User != "") {
		return nil, fmt.Errorf("--credential-helper must name the host %s, and can't be combined with --user",
			cfg.Name.Host())
	}

	// If the ping fails although the registry is reachable, the requests for images decide.
	client := remote.New(cfg, &remote.Health{})
	if failure, failed := errors.AsType[*remote.Error](client.Ping(ctx)); failed && failure.WholeRegistry {
		client.CloseIdleConnections()
		return nil, unreachableError(string(cfg.Name) + ": " + failure.Reason)
	}

	return client, nil
}

func openRegistry(ctx context.Context, text string, o OpenOptions) (Opened, error) {
	client, err := Connect(ctx, text, o)
	if err != nil {
		return nil, err
	}

	r := &registry{
		name:      client.Name(),
		anonymous: o.User == "" && len(o.CredentialHelpers) == 0,
		client:    client,
	}
	if o.FindListing != nil {
		r.listing = o.FindListing(client)
	}
	return r, nil
}

// registryConfig validates the name and the options that a user gave for a registry.
func registryConfig(text string, o OpenOptions) (remote.Config, error) {
	if strings.Contains(text, "@") {
		return remote.Config{}, errors.New("the registry's URL can have neither credentials nor a digest; " +
			"use --user and --password-file, or name the digest in a pattern")
	}

	name, address := remote.ParseName(text)
	if remote.CanonicalHost(name.Host()) == remote.DockerHub {
		// Users write https://docker.io to tell it from a file name, but Docker Hub's API is on another host.
		name, address = remote.ParseName(remote.DockerHub + strings.TrimPrefix(string(name), name.Host()))
	}

	if err := name.Check(); err != nil {
		return remote.Config{}, err
	}
	if (o.User == "") != (o.Password == "") {
		return remote.Config{}, errors.New("credentials need both a user and a password")
	}
	if err := cafile.Check(o.CA); err != nil {
		return remote.Config{}, fmt.Errorf("the CA file is invalid: %w", err)
	}

	helpers, err := remote.ParseHelpers(o.CredentialHelpers)
	if err != nil {
		return remote.Config{}, err
	}

	return remote.Config{
		OwnAccount: true,
		Name:       name,
		URL:        address,
		User:       o.User,
		Password:   o.Password,
		Helpers:    helpers,
		CA:         o.CA,
		Timeout:    remote.LongTimeout,
		Version:    o.Version,
		Dial:       o.Dial,
	}, nil
}

func (r *registry) Close() error {
	r.client.CloseIdleConnections()
	return nil
}

// convertError turns an error from the client into the error that a Source must return. It ends the transfer if the
// registry is down.
func (r *registry) convertError(ctx context.Context, err error) error {
	if errors.Is(err, remote.ErrNotFound) {
		return fs.ErrNotExist
	}

	failure, ok := errors.AsType[*remote.Error](err)
	if !ok {
		return err
	}
	if failure.WholeRegistry && failure.Status == http.StatusUnauthorized {
		return fatalError{fmt.Errorf("%s: %s; check --user and the password", r.name, failure.Reason)}
	}

	// The outage may have been brief, so a ping has to confirm it.
	if failure.WholeRegistry && !failure.IsRateLimit() && r.client.Ping(ctx) != nil {
		return fatalError{fmt.Errorf("%s: %s; %w", r.name, failure.Reason, ErrSourceDown)}
	}
	return registryError{failure}
}

func (r *registry) Repositories(ctx context.Context) ([]string, error) {
	// Without credentials, the listing would silently lack the private repositories.
	if r.listing != nil && !r.anonymous {
		if names, err := r.listing.Repositories(ctx); !errors.Is(err, errors.ErrUnsupported) {
			return names, err
		}
	}

	names, err := r.client.Catalog(remote.InBackground(ctx))

	switch {
	case remote.IsUnsupported(err):
		return nil, fmt.Errorf("%s doesn't list its repositories for this user; name each of them", r.name)
	case err != nil:
		return nil, r.convertError(ctx, err)
	case len(names) == 0 && r.anonymous:
		return nil, fmt.Errorf("%s lists no repositories without credentials; add --user", r.name)
	}
	return names, nil
}

func (r *registry) Images(ctx context.Context, repo string) ([]Image, error) {
	tags, err := r.client.Tags(remote.InBackground(ctx), repo)
	images := ImagesOfTags(tags)
	if err == nil && r.listing != nil {
		err = r.addDetails(ctx, repo, images)
	}
	return images, r.convertError(ctx, err)
}

func (r *registry) Untagged(ctx context.Context, repo string) ([]Image, error) {
	if r.listing != nil {
		return r.listedUntagged(ctx, repo)
	}

	untagged, err := r.client.Untagged(remote.InBackground(ctx), repo)
	if errors.Is(err, remote.ErrNotFound) || remote.IsRefusal(err) {
		return nil, errors.ErrUnsupported
	}

	images := imagesOfDigests(slices.Collect(maps.Keys(untagged)))
	for i, image := range images {
		images[i].Expires = untagged[image.Digest].Expires
		images[i].Origin = untagged[image.Digest].Origin
	}
	return images, r.convertError(ctx, err)
}

func (r *registry) Manifest(ctx context.Context, repo, reference string) (string, []byte, error) {
	m, err := r.client.GetManifest(remote.InBackground(ctx), repo, reference)
	return m.MediaType, m.Body, r.convertError(ctx, err)
}

// resolve looks up a tag with a HEAD request, which rate limits usually don't count.
func (r *registry) resolve(ctx context.Context, repo, tag string) (remote.Manifest, error) {
	m, err := r.client.StatManifest(remote.InBackground(ctx), repo, tag)
	return m, r.convertError(ctx, err)
}

func (r *registry) Blob(ctx context.Context, repo string, d digest.Digest) (io.ReadCloser, int64, error) {
	content, size, err := r.client.DownloadBlob(remote.InBackground(ctx), repo, d)
	return content, size, r.convertError(ctx, err)
}

func (r *registry) Referrers(ctx context.Context, repo string, d digest.Digest) ([]digest.Digest, error) {
	return r.client.FindReferrers(remote.InBackground(ctx), repo, d)
}

func (r *registry) CheckBlob(ctx context.Context, repo string, d digest.Digest) error {
	_, err := r.client.StatBlob(remote.InBackground(ctx), repo, d)
	return r.convertError(ctx, err)
}

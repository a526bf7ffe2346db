package clientcheck

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"pier/api/client"
	"pier/internal/model"
	"pier/internal/units"
)

const (
	// uploadSize exceeds the usual default limit of proxies, which is 1 MB.
	uploadSize = 2 << 20
	// abandonTimeout limits the time for cleaning up after a failure.
	abandonTimeout = 3 * time.Second
)

// sendUpload opens an upload, and sends its data. The upload stays open only if that succeeds.
func (c *checker) sendUpload(ctx context.Context) (string, error) {
	// Only the token can prove a missing permission, because a proxy can respond with status 403 too.
	if (client.Login{Token: c.token}).Withholds("push") {
		return "", skipped("this account may not push to " + c.Repository + ", so pushes aren't checked")
	}

	if err := c.checkQuorum(ctx); err != nil {
		return "", err
	}
	if err := c.checkMethods(ctx); err != nil {
		return "", err
	}
	if err := c.checkQuery(ctx); err != nil {
		return "", err
	}

	err := c.openUpload(ctx)
	if refusal := refusalOf(err); refusal.Status == http.StatusMethodNotAllowed && refusal.Code == "UNSUPPORTED" {
		return "", skipped("the repository is read-only, so pushes aren't checked: " + refusal.Message)
	}
	if err == nil {
		err = c.sendData(ctx)
	}
	if err == nil {
		return "sent " + units.FormatSize(uploadSize), nil
	}

	c.abandonUpload(ctx)
	if refusalOf(err).Rule == "quota" {
		return "", skipped("the quota of " + c.Repository + " has no space for the upload, so pushes aren't checked")
	}
	return "", err
}

// checkQuorum asks for the manifest, as BuildKit does before a push. A node accepts uploads for ten seconds after it
// has lost its quorum, although it couldn't commit them, but it refuses a tag, or warns that it may be outdated.
func (c *checker) checkQuorum(ctx context.Context) error {
	manifest := c.manifestRequest(c.Reference)
	manifest.method = http.MethodHead

	_, err := c.send(ctx, manifest)
	if refusalOf(err).Status == http.StatusServiceUnavailable {
		_, err = c.send(ctx, c.manifestRequest(c.Reference)) // Only the response to a GET names the cause.
	}
	if errors.Is(err, client.ErrUnreachable) || errors.Is(err, model.ErrNoQuorum) {
		return err
	}

	// The pull reports all other warnings and errors.
	lacksQuorum := slices.ContainsFunc(c.warnings, client.IsQuorumWarning)
	c.warnings = nil
	if !lacksQuorum {
		return nil
	}

	refusal := &client.Error{Status: http.StatusServiceUnavailable, Message: model.ErrNoQuorum.Error(), NoQuorum: true}
	return &requestError{method: manifest.method, target: manifest.url, err: refusal}
}

// checkMethods sends the requests of a push that the check can't really make, in a form that the registry refuses. The
// right status shows that they get through, even if a proxy has replaced the body with its own error page. A real PUT
// would store something, and without DELETE each check would leave 2 MiB behind.
func (c *checker) checkMethods(ctx context.Context) error {
	for _, probe := range []struct {
		method, path string
		status       int
	}{
		{http.MethodHead, "/blobs/sha256:none", http.StatusBadRequest},
		{http.MethodPut, "/blobs/uploads/none", http.StatusNotFound},
		{http.MethodDelete, "/blobs/uploads/none", http.StatusNotFound},
		{http.MethodPut, "/manifests/sha256:none", http.StatusBadRequest},
	} {
		_, err := c.send(ctx, request{method: probe.method, url: c.at("/v2/" + c.Repository + probe.path)})
		if err == nil {
			return explain(fmt.Errorf("an invalid %s request has succeeded", probe.method),
				"a proxy changes the status of errors; make it pass the status on")
		}
		if client.StatusOf(err) != probe.status {
			return err
		}
	}
	return nil
}

// checkQuery checks that the registry receives the query of a URL, without which no upload can be finished. It asks for
// an invalid number of tags, because a refused upload would add a line to the audit log each time.
func (c *checker) checkQuery(ctx context.Context) error {
	tags := c.at("/v2/" + c.Repository + "/tags/list")
	tags.RawQuery = "n=none"

	// Any failure will do, because a proxy may also forbid listings, which a push doesn't need.
	if _, err := c.send(ctx, request{method: http.MethodGet, url: tags}); err != nil {
		return nil
	}

	return explain(errors.New("the registry hasn't received the query of a request"),
		"a proxy drops the part of the URL after the question mark; make it pass the whole URL on")
}

func (c *checker) openUpload(ctx context.Context) error {
	start := c.at("/v2/" + c.Repository + "/blobs/uploads/")

	header, err := c.send(ctx, request{method: http.MethodPost, url: start})
	if err != nil {
		return err
	}
	return c.noteLocation(start, header)
}

// sendData sends random bytes without announcing their length, as Docker does with a layer.
func (c *checker) sendData(ctx context.Context) error {
	header, err := c.send(ctx, request{
		method: http.MethodPatch,
		url:    c.upload,
		header: http.Header{"Content-Type": {"application/octet-stream"}},
		body:   io.LimitReader(rand.Reader, uploadSize),
	})
	if err != nil {
		return err
	}

	// Another node may have taken the upload over.
	if err := c.noteLocation(c.upload, header); err != nil {
		return err
	}

	if received, want := header.Get("Range"), fmt.Sprint("0-", uploadSize-1); received != want {
		return explain(fmt.Errorf("the registry confirms the bytes %.40q instead of %q", received, want),
			"a proxy shortens uploads, or drops the Range header")
	}
	return nil
}

// noteLocation remembers where a response tells the client to continue its upload.
func (c *checker) noteLocation(requested *url.URL, header http.Header) error {
	location, err := requested.Parse(header.Get("Location"))
	if err != nil || header.Get("Location") == "" {
		return explain(errors.New("the response doesn't say where to continue the upload"),
			"a proxy drops or damages the Location header")
	}

	c.upload = location
	return nil
}

func (c *checker) cancelUpload(ctx context.Context) (string, error) {
	if c.upload == nil {
		return "", skipped("no upload was completed")
	}

	_, err := c.send(ctx, request{method: http.MethodDelete, url: c.upload})
	if err != nil && !isUploadGone(err) {
		return "", err
	}

	c.upload = nil
	return "canceled the upload, so nothing was stored", nil
}

// abandonUpload tries to cancel an upload that a failure or an interrupt has left open. It asks the registry's own
// address, because a wrong Location may be the failure. If this fails too, the upload expires by itself.
func (c *checker) abandonUpload(ctx context.Context) {
	if c.upload == nil {
		return
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abandonTimeout)
	defer cancel()

	c.upload = c.at(c.upload.Path)
	_, _ = c.withRetries(ctx, c.cancelUpload)
	c.upload = nil
}

// isUploadGone reports whether the registry no longer has an upload, as happens when its node stops.
func isUploadGone(err error) bool {
	refusal := refusalOf(err)
	isAboutUpload := refusal.Code == "BLOB_UPLOAD_UNKNOWN" || refusal.Code == "BLOB_UPLOAD_INVALID"
	return refusal.Status == http.StatusNotFound && isAboutUpload
}

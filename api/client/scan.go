package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/internal/model"
)

// ScanTargetsRequest asks for one page of the images that a scanner can scan.
type ScanTargetsRequest struct {
	// Tool names the scanner, such as `grype`. It selects which of the caller's earlier results are listed.
	Tool string `json:"tool"`
	// Pattern is a repository pattern, such as `team/**`. The default is all repositories. If it is the name of a single
	// repository, the call fails unless that repository exists and the caller may scan it.
	Pattern string `json:"pattern,omitempty"`
	// Reference selects one image by its tag or its complete digest. The pattern must then name a single repository.
	Reference string `json:"reference,omitempty"`
	// Tag is a tag pattern, such as `v*`. It selects only the images with a matching tag, and lists only those tags.
	Tag string `json:"tag,omitempty"`
	// InUse lists only the images on in-use lists.
	InUse bool `json:"in_use,string,omitempty"`
	// SkipUntagged leaves out the images that have no tag and aren't in use.
	SkipUntagged bool `json:"skip_untagged,string,omitempty"`
	// OnlyUntagged lists only those images, and only in repositories with a release gate, which is much faster.
	OnlyUntagged bool `json:"only_untagged,string,omitempty"`
	// After is the `next` cursor of the previous page. Omit it for the first page.
	After string `json:"after,omitempty"`
}

// ScanTargets is one page of images to scan.
type ScanTargets struct {
	// Targets lists the images. It can be empty even if more pages follow.
	Targets []ScanTarget `json:"targets"`
	// NotStored counts the images that were left out because the registry has their manifests, but not all their layers.
	NotStored int `json:"not_stored"`
	// Now is the node's time, from which to compute the age of a result.
	Now time.Time `json:"now"`
	// Next is the cursor to pass as `after` to get the next page. It is omitted on the last page.
	Next string `json:"next,omitempty"`
}

// ScanTarget is the image for one platform. It is listed once per repository, however many tags and indexes lead to it.
type ScanTarget struct {
	// Repository is the name of the image's repository.
	Repository string `json:"repository"`
	// Digest identifies the manifest to scan, which is never an index. Results are attached to this manifest.
	Digest string `json:"digest"`
	// MediaType is the media type of the manifest.
	MediaType string `json:"media_type"`
	// Size is the size of the manifest itself, in bytes.
	Size int64 `json:"size"`
	// Tags lists up to ten tags that lead to the image, directly or through an index. It may be empty.
	Tags []string `json:"tags"`
	// Images lists up to 1,000 digests of the selected images that this manifest is, or is a platform of. Each can have
	// its own VEX statements.
	Images []string `json:"images,omitempty"`
	// Platform is set if the image is one platform of a multi-platform image, such as `linux/amd64`.
	Platform string `json:"platform,omitempty"`
	// InUse is true if an in-use list names the image, or an index that contains it.
	InUse bool `json:"in_use,omitempty"`
	// Pulled is true if the image has no tag and isn't in use, but was pulled within the last 30 days.
	Pulled bool `json:"pulled,omitempty"`
	// Gated is true if the repository has a release gate.
	Gated bool `json:"gated,omitempty"`
	// OnlySBOM is true if the image's layers have been evicted, so that only its SBOM can be scanned.
	OnlySBOM bool `json:"only_sbom,omitempty"`
	// Expiring is true if the report has reached half of the age that a policy allows, and should be renewed.
	Expiring bool `json:"expiring,omitempty"`
	// SBOM is the SBOM that the caller has last attached with this tool.
	SBOM *ScanAttachment `json:"sbom,omitempty"`
	// Report is the report that the caller has last attached with this tool.
	Report *ScanAttachment `json:"report,omitempty"`
	// Failure is set if the caller's latest scan with this tool failed.
	Failure *ScanAttachment `json:"failure,omitempty"`
}

// ScanAttachment is an SBOM, a report or the mark of a failure that a scanner has attached to an image.
type ScanAttachment struct {
	// Manifest is the digest of the attachment.
	Manifest string `json:"manifest"`
	// Blob is the digest of the document.
	Blob string `json:"blob"`
	// MediaType is the media type of the document.
	MediaType string `json:"media_type"`
	// Pushed is when the attachment was pushed.
	Pushed time.Time `json:"pushed"`
	// Annotations holds the annotations of the attachment, such as `pier.scan.error`.
	Annotations map[string]string `json:"annotations,omitempty"`
}

// ListScanTargets lists the live container images whose layers are stored. It covers the repositories on which the
// caller has the scan or the push permission, and fetches nothing from an upstream. In a repository with a release
// gate, it lists all untagged images too.
var ListScanTargets = Call[ScanTargetsRequest, ScanTargets]{
	Path: "/scan/targets", Stability: Internal, Right: LoggedIn, Read: true,
}

// scanning holds the header for the requests of a scan.
var scanning = http.Header{model.HeaderScan: {"true"}}

// ScanManifest is like PullManifest, but doesn't count as a use of the image, and fetches nothing from an upstream.
func (c *Client) ScanManifest(ctx context.Context, repo string, d digest.Digest) (string, []byte, error) {
	request := registryRequest{method: http.MethodGet, repo: repo, path: "manifests/" + d.String(), header: scanning}
	return readManifest(c.sendWithRetries(ctx, request))
}

// ScanBlob is like PullBlob, but fetches nothing from an upstream, so an evicted layer results in status 404.
func (c *Client) ScanBlob(ctx context.Context, repo string, d digest.Digest) (io.ReadCloser, int64, error) {
	request := registryRequest{method: http.MethodGet, repo: repo, path: "blobs/" + d.String(), header: scanning}
	resp, err := c.sendWithRetries(ctx, request)
	if err != nil {
		return nil, 0, err
	}
	return resp.Body, resp.ContentLength, nil
}

// ScanResult is what AttachScanResult attaches to an image.
type ScanResult struct {
	// Tool names the scanner, and Role is model.ScanSBOM, model.ScanReport or model.ScanFailure.
	Tool, Role string
	// MediaType is the type of Document, and also becomes the artifact type. A failure needs neither field.
	MediaType string
	Document  []byte
	// Began is when the scan began, or zero for now. It dates the result, so that a slow scan doesn't replace the result
	// of a later one.
	Began time.Time
	// Annotations are added to the manifest. A failure should have model.AnnotationScanError. The whole manifest must fit
	// in 16 KiB.
	Annotations map[string]string
}

// AttachScanResult attaches a result to an image, and returns the attachment's digest. The node removes the results
// that the new one replaces; see model.AnnotationScanTool.
//
// AttachScanResult returns an *Error with status 404 if the image is gone. The status is 403 if a quota's allowance
// for scans is used up, or if a caller without the push permission sends anything but a readable SBOM or report.
func (c *Client) AttachScanResult(ctx context.Context, target ScanTarget, result ScanResult) (digest.Digest, error) {
	empty := v1.DescriptorEmptyJSON.Data
	config, err := c.pushIfMissing(ctx, target.Repository, v1.MediaTypeEmptyJSON, empty)
	if err != nil {
		return "", err
	}

	artifactType := model.TypeScanFailure
	layer := config
	if result.Role != model.ScanFailure {
		artifactType = result.MediaType
		layer, err = c.pushIfMissing(ctx, target.Repository, result.MediaType, result.Document)
		if err != nil {
			return "", err
		}
	}

	// The time gives each result its own digest, and so its own push time, even if the document hasn't changed.
	annotations := map[string]string{
		model.AnnotationScanTool: result.Tool,
		model.AnnotationScanRole: result.Role,
		v1.AnnotationCreated:     cmp.Or(result.Began, time.Now()).UTC().Format(time.RFC3339Nano),
	}
	maps.Copy(annotations, result.Annotations)

	body, err := json.Marshal(v1.Manifest{
		SchemaVersion: 2,
		MediaType:     v1.MediaTypeImageManifest,
		ArtifactType:  artifactType,
		Config:        config,
		Layers:        []v1.Descriptor{layer},
		Subject:       &v1.Descriptor{MediaType: target.MediaType, Digest: digest.Digest(target.Digest), Size: target.Size},
		Annotations:   annotations,
	})
	if err != nil {
		return "", err
	}

	push := model.ManifestPush{Digest: digest.FromBytes(body), MediaType: v1.MediaTypeImageManifest, Body: body}
	return push.Digest, c.pushForScan(ctx, newManifestRequest(target.Repository, push))
}

func (c *Client) pushForScan(ctx context.Context, request registryRequest) error {
	maps.Copy(request.header, scanning)
	return discard(c.sendWithRetries(ctx, request))
}

// pushIfMissing uploads a blob of a scan's result unless the repository has it, and returns its descriptor.
func (c *Client) pushIfMissing(ctx context.Context, repo, mediaType string, content []byte) (v1.Descriptor, error) {
	blob := model.Blob{Digest: digest.FromBytes(content), Size: int64(len(content))}
	descriptor := v1.Descriptor{MediaType: mediaType, Digest: blob.Digest, Size: blob.Size}

	check := registryRequest{method: http.MethodHead, repo: repo, path: "blobs/" + blob.Digest.String(), header: scanning}
	exists, err := found(c.sendWithRetries(ctx, check))
	if exists || err != nil {
		return descriptor, err
	}

	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(content)), nil }
	return descriptor, c.pushForScan(ctx, newBlobRequest(repo, blob, open))
}

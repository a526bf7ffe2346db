package ui

import (
	"context"
	"fmt"
	"io"
	"mime"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/request"
	"pier/api/ui/html"
	"pier/fsm"
	"pier/images"
	"pier/images/inspect"
	"pier/images/propose"
	"pier/images/report"
	"pier/internal/oci"
)

// filePath is the prefix of download URLs, which have the form /-/file/REPOSITORY@MANIFEST_DIGEST?layer=INDEX.
const filePath = "/-/file/"

// maxFileName limits the name of an artifact's file, in bytes. It has space for 255 characters of any script, which is
// the most that common file systems allow.
const maxFileName = 1024

// artifact shows the contents of those files of an artifact that Pier can read, such as scan reports and SBOMs. The
// argument from is the index of the first finding or package to show.
func (im imageViews) artifact(
	ctx context.Context, repo oci.Repo, info fsm.ManifestInfo, manifest inspect.Manifest, from int,
) *html.Artifact {
	view := &html.Artifact{Annotations: sortedFacts(manifest.Annotations)}

	contents, done := im.Reports.ReadArtifact(ctx, repo, info, manifest)
	defer done()

	for _, document := range contents.Documents {
		view.Documents = append(view.Documents, *documentOf(repo, document, from, reportRows))
	}

	view.Pending = contents.Pending
	if contents.Invalid != nil {
		view.Failure = contents.Invalid.Error()
	}
	return view
}

// files lists the first maxRows files of an artifact, and reports whether there may be more.
func (im imageViews) files(ctx context.Context, repo oci.Repo, artifact inspect.Artifact) ([]html.File, bool) {
	var files []html.File

	for _, part := range artifact.Parts {
		for i, layer := range part.Layers {
			if len(files) == maxRows {
				return files, true
			}

			name := apierr.Excerpt(inspect.FilePath(layer), maxFileName)
			if name == "" {
				name = im.fileName(ctx, repo, part.Layers, i)
			}

			files = append(files, html.File{
				Name:     name,
				Type:     layer.MediaType,
				Bytes:    layer.Size,
				Platform: part.Platform,
				Address:  fmt.Sprintf("%s%s@%s?layer=%d", filePath, repo, part.Digest, i),
			})
		}
	}
	return files, artifact.IsPartial
}

// fileName returns the name under which a layer is downloaded: the one that its author has given it, or else
// NAME-VERSION.tgz for a Helm chart, or else its short digest.
func (im imageViews) fileName(ctx context.Context, repo oci.Repo, layers []oci.Descriptor, index int) string {
	layer := layers[index]
	if name := inspect.FileName(layer); name != "" {
		return apierr.Excerpt(name, maxFileName)
	}

	// A chart has only one archive. A manifest that lists many must not make the page unpack them all.
	if isChartArchive(layer) && !slices.ContainsFunc(layers[:index], isChartArchive) {
		if name := im.chartFileName(ctx, repo, layer); name != "" {
			return apierr.Excerpt(name, maxFileName)
		}
	}

	name := html.Short(layer.Digest.String())
	switch {
	case isChartArchive(layer):
		return name + ".tgz"
	case strings.HasSuffix(layer.MediaType, "json"):
		return name + ".json"
	default:
		return name
	}
}

func isChartArchive(layer oci.Descriptor) bool { return layer.MediaType == report.ChartType }

// chartFileName names a chart's archive after its Chart.yaml. It returns "" if the archive can't be read in time, or
// has no usable name.
func (im imageViews) chartFileName(ctx context.Context, repo oci.Repo, layer oci.Descriptor) string {
	ctx, cancel := context.WithTimeout(inspect.WithBudget(ctx), detailTimeout)
	defer cancel()

	document, err := im.Reports.Header(ctx, repo, layer)
	if err != nil || document.Chart == nil {
		return ""
	}
	return document.Chart.ArchiveName()
}

// fileDownloads lets browsers download the files of artifacts. Browsers can't use the /v2 API for that, because the API
// doesn't accept session cookies.
type fileDownloads struct{ *UI }

func (p fileDownloads) route() {
	p.mux.Handle("GET "+filePath+"{name...}", request.Handle(p.serve))
}

// serve authorizes and sends a download. A failure leads to an error page, unless the response has already begun.
func (p fileDownloads) serve(w http.ResponseWriter, r *http.Request) error {
	s, need, err := p.admit(w, r, needsForPath)
	if err != nil {
		return p.fail(w, r, s, err)
	}

	err = p.download(w, r, s, need.Repo)
	if err != nil && !request.Of(w).Answered() {
		return p.fail(w, r, s, err)
	}
	return err
}

// download sends the layer that the URL names. The caller must have checked that the visitor may pull from repo.
func (p fileDownloads) download(w http.ResponseWriter, r *http.Request, s *httpguard.Session, repo oci.Repo) error {
	if err := s.Wait(r.Context(), propose.LatestOrStale); err != nil {
		return err
	}

	_, manifestDigest, _ := strings.Cut(r.PathValue("name"), "@")
	display := p.images.Inspector.ForDisplay(r.Context(), repo)
	layers := display.Manifest(digest.Digest(manifestDigest), inspect.MaxShownManifest).Layers
	index, err := strconv.Atoi(r.URL.Query().Get("layer"))
	if err != nil || index < 0 || index >= len(layers) {
		return fsm.ErrBlobUnknown
	}

	artifact := images.Content{Repo: repo, Manifest: digest.Digest(manifestDigest)}
	if _, err := p.images.Gate.CheckRead(r.Context(), s.Who(), artifact); err != nil {
		return err
	}

	blob, err := p.catalog.Blob(repo, layers[index].Digest)
	if err != nil {
		return err
	}
	name := p.images.fileName(r.Context(), repo, layers, index)

	endTransfer, err := s.Request.BeginTransfer(r.Context(), blob.Size)
	if err != nil {
		return err
	}
	defer endTransfer()

	content, err := p.cfg.Images.Blobs.OpenIfHeld(r.Context(), blob)
	if err != nil {
		return err
	}
	defer func() { _ = content.Close() }()

	setDownloadHeaders(w.Header(), name, blob.Size)
	w.WriteHeader(http.StatusOK)
	if r.Method == http.MethodHead {
		return nil
	}

	_, err = io.Copy(w, content)
	return err
}

// setDownloadHeaders makes the browser save a file instead of displaying or running it. The file is untrusted, yet it
// is served from the same origin as the UI's forms.
func setDownloadHeaders(header http.Header, name string, size int64) {
	header.Set("Content-Type", "application/octet-stream")
	header.Set("Content-Length", strconv.FormatInt(size, 10))
	header.Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": name}))
	header.Set("Content-Security-Policy", "default-src 'none'; sandbox")
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("Cache-Control", "no-store")
}

package ui

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"mime"
	"net/http"
	"path"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/html"
	"pier/api/request"
	"pier/fsm"
	"pier/images"
	"pier/images/inspect"
	"pier/images/report"
)

// filePath is followed by REPOSITORY@DIGEST of a manifest. The query has the position of the layer.
const filePath = "/-/file/"

// artifact returns the files of a manifest, and the documents among them. The documents' lists of findings and
// packages start at the index from.
func (im imageViews) artifact(
	ctx context.Context, repo fsm.Repo, info fsm.ManifestInfo, manifest inspect.Manifest, from int,
) *html.Artifact {
	view := &html.Artifact{Annotations: sortedFacts(manifest.Annotations)}
	for i, layer := range manifest.Layers[:min(len(manifest.Layers), maxRows)] {
		view.Files = append(view.Files, html.File{
			Name:    fileName(layer),
			Type:    layer.MediaType,
			Bytes:   layer.Size,
			Address: fmt.Sprintf("%s%s@%s?layer=%d", filePath, repo, info.Digest, i),
		})
	}

	contents := im.reports.ReadArtifact(ctx, repo, info, manifest)
	for _, document := range contents.Documents {
		view.Documents = append(view.Documents, *documentOf(repo, document, from, reportRows))
	}

	view.Pending = contents.Pending
	if contents.Invalid != nil {
		view.Failure = contents.Invalid.Error()
	}
	return view
}

// fileName returns the name under which a layer is shown and saved. It has no directory.
func fileName(l fsm.Descriptor) string {
	title := strings.ReplaceAll(l.Annotations["org.opencontainers.image.title"], `\`, "/")
	if name := strings.Trim(path.Base(title), "./"); name != "" {
		return apierr.OneLine(name)
	}
	switch name := html.Short(l.Digest.String()); {
	case l.MediaType == report.ChartType:
		return name + ".tgz"
	case strings.HasSuffix(l.MediaType, "json"):
		return name + ".json"
	default:
		return name
	}
}

// fileDownloads sends the files of artifacts. Browsers can't use /v2, which doesn't accept the session's cookie.
type fileDownloads struct {
	*UI
	images imageViews
}

func (p fileDownloads) route() {
	p.mux.Handle("GET "+filePath+"{name...}", request.Handle(func(w http.ResponseWriter, r *http.Request) error {
		need, invalid := needsForPath(r)
		s, err := p.access.AuthorizePage(request.Of(w), r, need)
		if err = cmp.Or(err, invalid); err == nil {
			err = p.download(w, r, s, need.Repo)
		}
		if err != nil && !request.Of(w).Answered() {
			return p.fail(w, r, s, err)
		}
		return err
	}))
}

// download sends a layer of a manifest in repo, which the visitor may pull. The headers keep browsers from showing or
// running the file, since it comes from the same origin as the forms.
func (p fileDownloads) download(w http.ResponseWriter, r *http.Request, s *access.Session, repo fsm.Repo) error {
	if err := s.Wait(r.Context(), images.LatestOrStale); err != nil {
		return err
	}
	_, d, _ := strings.Cut(r.PathValue("name"), "@")
	layers := p.images.inspector.Manifest(repo, digest.Digest(d), inspect.MaxShownManifest).Layers
	i, err := strconv.Atoi(r.URL.Query().Get("layer"))
	if err != nil || i < 0 || i >= len(layers) {
		return fsm.ErrBlobUnknown
	}
	blob, err := p.state.Blob(repo, layers[i].Digest)
	if err != nil {
		return err
	}
	disposition := mime.FormatMediaType("attachment", map[string]string{"filename": fileName(layers[i])})
	done, err := s.Request.BeginTransfer(r.Context(), blob.Size)
	if err != nil {
		return err
	}
	defer done()
	from, err := p.cfg.Images.Blobs.OpenIfHeld(r.Context(), blob)
	if err != nil {
		return err
	}
	defer func() { _ = from.Close() }()
	h := w.Header()
	h.Set("Content-Type", "application/octet-stream")
	h.Set("Content-Length", strconv.FormatInt(blob.Size, 10))
	h.Set("Content-Disposition", disposition)
	h.Set("Content-Security-Policy", "default-src 'none'; sandbox")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-store")
	w.WriteHeader(http.StatusOK)
	if r.Method != http.MethodHead {
		_, err = io.Copy(w, from)
	}
	return err
}

package ui

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"mime"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/html"
	"pier/api/request"
	"pier/fsm"
	"pier/images"
	"pier/images/report"
)

const (
	// filePath is followed by REPOSITORY@DIGEST of a manifest. The query has the position of the layer.
	filePath = "/-/file/"
	// maxDocuments is how many documents of one artifact are shown, and maxRead how many layers are read for them.
	maxDocuments = 4
	maxRead      = 20
)

// artifact returns the files of a manifest, and the documents among them. Their lists begin at the position from.
func (im imageViews) artifact(
	ctx context.Context, repo fsm.Repo, info fsm.ManifestInfo, m manifest, from int,
) *html.Artifact {
	out := &html.Artifact{}
	for i, l := range m.Layers[:min(len(m.Layers), maxRows)] {
		out.Files = append(out.Files, html.File{
			Name: fileName(l), Type: l.MediaType, Bytes: l.Size,
			Address: fmt.Sprintf("%s%s@%s?layer=%d", filePath, repo, info.Digest, i),
		})
	}
	names := slices.Sorted(maps.Keys(m.Annotations))
	for _, name := range names[:min(len(names), maxRows)] {
		out.Annotations = append(out.Annotations, html.Fact{Name: name, Value: m.Annotations[name]})
	}
	for _, l := range slices.Backward(m.Layers[max(len(m.Layers)-maxRead, 0):]) { // cosign appends new attestations
		layer := report.Layer{MediaType: l.MediaType, Digest: l.Digest}
		if len(out.Documents) == maxDocuments || !report.IsDocument(cmp.Or(m.ArtifactType, m.Config.MediaType), layer) {
			continue
		}
		switch r, err := im.reports.Read(ctx, repo, layer); {
		case err == nil:
			found := &report.Attached{Report: r, Manifest: info.Digest, Pushed: info.Created, By: info.By}
			out.Documents = append(out.Documents, *documentOf(repo, found, from, reportRows))
		case errors.Is(err, report.ErrPending):
			out.Pending = true
		case errors.Is(err, report.ErrInvalid):
			out.Failure = err.Error()
		}
	}
	return out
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

// subjectOf returns the reference of the image that a manifest is attached to, as :TAG or @DIGEST. It is empty if the
// repository has no such image.
func (im imageViews) subjectOf(s *access.Session, repo fsm.Repo, d digest.Digest, m manifest) string {
	subject := m.Subject.Digest
	for _, name := range im.namesOf(repo, d) {
		if named, ok := fsm.SubjectOfTag(fsm.Tag(name)); ok && subject == "" && !s.HidesTag(repo, fsm.Tag(name)) {
			subject = named
		}
	}
	if subject == "" && m.kind() == html.KindFile { // BuildKit lists attestations in the image's index
		if index, err := im.state.NewestParent(repo, d); err == nil && len(im.namesOf(repo, index)) > 0 {
			subject = index
		}
	}
	if _, err := im.state.StatManifest(repo, subject); err != nil {
		return ""
	}
	if names := im.namesOf(repo, subject); len(names) > 0 {
		return ":" + names[0]
	}
	return "@" + subject.String()
}

// fileDownloads sends the files of artifacts. Browsers can't use /v2, which doesn't accept the session's cookie.
type fileDownloads struct {
	*UI
	images imageViews
}

func (p fileDownloads) route() {
	p.mux.Handle("GET "+filePath+"{name...}", request.Handle(func(w http.ResponseWriter, r *http.Request) error {
		need, invalid := pullNamed(r)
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
	layers := p.images.manifest(repo, digest.Digest(d), maxShownManifest).Layers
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
	from, err := p.images.openBlob(r.Context(), blob)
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

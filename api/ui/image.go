package ui

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/admin"
	"pier/api/html"
	"pier/fsm"
	"pier/images"
	"pier/images/report"
	"pier/internal/model"
)

const (
	maxShownManifest = 256 << 10 // a manifest of empty objects takes a hundred times its size in memory
	maxShownConfig   = 1 << 20
	maxRows          = 500 // layers, platforms, variables or labels
	maxAttachments   = 20

	// MaxListed is the size of the largest manifest that is read for one row of a list. Manifests of real images are
	// smaller.
	MaxListed = 64 << 10
	// maxTypeLength is the length of the longest media type (RFC 6838).
	maxTypeLength = 255
)

// images reads what pages show about images and their tags. Its callers check that the visitor may pull them.
type imageViews struct {
	state      *fsm.State
	openBlob   func(context.Context, model.Blob) (io.ReadCloser, error)
	platforms  func(context.Context, fsm.Repo, fsm.Move) []string
	isCopy     func(fsm.Repo) bool
	signatures *images.Signatures
	reports    *report.Reader
}

func (im imageViews) image(r *http.Request, s *access.Session, ref reference) (html.Body, error) {
	var err error
	if ref.digest != "" {
		if ref.digest, err = admin.WholeDigest(im.state, ref.repo, string(ref.digest), s.MayPush(ref.repo)); err != nil {
			return nil, err
		}
	}
	out := html.Image{Reference: "@" + ref.digest.String()}
	if ref.digest == "" {
		out.Reference = ":" + string(ref.tag)
		if ref.digest, err = im.state.ResolveTag(ref.repo, ref.tag); err != nil {
			return nil, err
		}
		out.History = im.history(s, ref.repo, ref.tag)
		out.MayDelete = s.Stale == nil && s.MayDelete(ref.repo)
	}
	if r.URL.Query().Has("manifest") {
		m, err := im.state.Manifest(ref.repo, ref.digest)
		return html.Raw(m.Body), err
	}
	out.MayPurge = s.Stale == nil && s.MayAdmin(ref.repo)
	info, err := im.state.StatManifest(ref.repo, ref.digest)
	if err != nil {
		return nil, err
	}
	out.Tag = html.Tag{Repository: string(ref.repo), Digest: ref.digest.String(), Moved: info.Created, By: info.By}
	out.Bytes = info.ImageSize
	out.Aliases = slices.DeleteFunc(im.namesOf(ref.repo, ref.digest), func(name string) bool {
		return name == string(ref.tag)
	})
	if out.History != nil {
		out.Moved, out.By = out.History.Moves[0].Time, out.History.Moves[0].By
	}
	out.Attachments, out.More = im.attachments(ref.repo, ref.digest)
	m := im.manifest(ref.repo, ref.digest, maxShownManifest)
	out.Kind, out.Subject = m.kind(), im.subjectOf(s, ref.repo, ref.digest, m)
	if len(m.Manifests) > 0 {
		m = im.choosePlatform(&out, ref.repo, m, r.URL.Query().Get("platform"))
	}
	ctx, cancel := context.WithTimeout(r.Context(), detailTime)
	defer cancel()
	out.Signed = im.signed(ctx, ref.repo, ref.digest)
	if out.Kind != html.KindImage {
		from, _ := strconv.ParseUint(r.URL.Query().Get("from"), 10, 24)
		out.Artifact = im.artifact(ctx, ref.repo, info, m, int(from))
	} else {
		im.describe(ctx, &out, ref.repo, m)
		out.Reports = im.imageReports(ctx, ref.repo, ref.digest, out.Platform)
	}
	if out.Platform == "" {
		out.Type = cmp.Or(m.ArtifactType, m.Config.MediaType, info.MediaType)
	}
	if s.MayPush(ref.repo) {
		im.compare(&out, ref.repo, append(out.Aliases, string(ref.tag)))
	}
	return out, nil
}

// maxDescription is how many characters of a description a page shows.
const maxDescription = 500

// description returns the standard annotation or label that describes the image latest, or else the newest image.
func (im imageViews) description(ctx context.Context, repo fsm.Repo) string {
	const key = "org.opencontainers.image.description"
	d, err := im.state.ResolveTag(repo, "latest")
	if err != nil {
		newest, _, _ := im.newestTags(repo, "", 1)
		if len(newest) == 0 {
			return ""
		}
		d = newest[0].Digest
	}
	m := im.manifest(repo, d, MaxListed)
	text := m.Annotations[key]
	if text == "" && len(m.Manifests) > 0 {
		m.Manifests = m.Manifests[:1]
		m = im.choosePlatform(&html.Image{}, repo, m, "")
		text = m.Annotations[key]
	}
	if text == "" {
		text = im.configuration(ctx, repo, m).Config.Labels[key]
	}
	if runes := []rune(text); len(runes) > maxDescription {
		return string(runes[:maxDescription]) + "…"
	}
	return text
}

// compare marks the layers that the previous image has too. The previous image is the last other image that any of the
// tags pointed at.
func (im imageViews) compare(out *html.Image, repo fsm.Repo, tags []string) {
	var before fsm.Move
	for _, tag := range tags {
		moves, err := im.state.History(repo, fsm.Tag(tag), historyRows)
		if err != nil {
			continue
		}
		i := slices.IndexFunc(moves, func(m fsm.Move) bool { return m.Digest != "" && m.Digest.String() != out.Digest })
		if i >= 0 && moves[i].Time.After(before.Time) {
			before = moves[i]
		}
	}
	if before.Digest == "" {
		return
	}
	m := im.manifest(repo, before.Digest, maxShownManifest)
	if len(m.Manifests) > 0 {
		m = im.choosePlatform(&html.Image{}, repo, m, out.Platform)
	}
	if len(m.Layers) == 0 {
		return
	}
	previous := html.Previous{Reference: "@" + before.Digest.String()}
	if names := im.namesOf(repo, before.Digest); len(names) > 0 {
		previous.Reference = ":" + names[0]
	}
	for i, l := range out.Layers {
		same := slices.ContainsFunc(m.Layers, func(d fsm.Descriptor) bool { return d.Digest.String() == l.Digest })
		if out.Layers[i].Known = same; same {
			previous.Same += l.Bytes
		} else {
			previous.New += l.Bytes
		}
	}
	if previous.Same > 0 {
		out.Previous = &previous
	}
}

// manifest has the parts of a manifest or an index that a page shows.
type manifest struct {
	ArtifactType string            `json:"artifactType"`
	Config       fsm.Descriptor    `json:"config"`
	Layers       []fsm.Descriptor  `json:"layers"`
	Subject      fsm.Descriptor    `json:"subject"`
	Annotations  map[string]string `json:"annotations"`
	Manifests    []struct {
		fsm.Descriptor
		Platform admin.Platform `json:"platform"`
	} `json:"manifests"`
}

// manifest returns a parsed manifest. It is empty if the content can't be read or is longer than limit.
func (im imageViews) manifest(repo fsm.Repo, d digest.Digest, limit int64) (out manifest) {
	info, err := im.state.StatManifest(repo, d)
	if err != nil || info.Size > limit {
		return out
	}
	if m, err := im.state.Manifest(repo, d); err == nil {
		_ = json.Unmarshal(m.Body, &out) // fields that don't fit stay empty
	}
	return out
}

// kind returns whether this is an image, a chart or a file, by the media type of its configuration.
func (m manifest) kind() html.Kind {
	switch m.Config.MediaType {
	case "", "application/vnd.oci.image.config.v1+json", "application/vnd.docker.container.image.v1+json":
		// cosign 2 and BuildKit give their attachments the configuration type of an image.
		isArchive := func(l fsm.Descriptor) bool { return !strings.HasSuffix(l.MediaType, "json") }
		if len(m.Layers) > 0 && !slices.ContainsFunc(m.Layers, isArchive) {
			return html.KindFile
		}
		return html.KindImage
	case "application/vnd.cncf.helm.config.v1+json":
		return html.KindChart
	}
	return html.KindFile
}

// choosePlatform adds the platforms of an index to out. It returns the manifest of the platform want, or else of the
// first platform.
func (im imageViews) choosePlatform(out *html.Image, repo fsm.Repo, index manifest, want string) (chosen manifest) {
	for _, m := range index.Manifests[:min(len(index.Manifests), maxRows)] {
		if m.Annotations["vnd.docker.reference.type"] == "attestation-manifest" {
			out.Attachments = append(out.Attachments, html.Attachment{
				Kind: "Attestation", Type: "BuildKit", Digest: m.Digest.String(),
			})
			continue
		}
		name := m.Platform.String()
		if m.Platform.OS == "" || slices.Contains(out.Platforms, name) {
			continue
		}
		out.Platforms = append(out.Platforms, name)
		if out.Platform == "" || name == want {
			chosen, out.Platform = im.manifest(repo, m.Digest, maxShownManifest), name
			if info, err := im.state.StatManifest(repo, m.Digest); err == nil {
				out.Bytes = info.ImageSize
			}
		}
	}
	return chosen
}

// configuration is the part of an image's configuration that a page shows.
type configuration struct {
	admin.Platform
	Created string `json:"created"`
	Config  struct {
		User         string              `json:"User"`
		ExposedPorts map[string]struct{} `json:"ExposedPorts"`
		Env          []string            `json:"Env"`
		Entrypoint   []string            `json:"Entrypoint"`
		Cmd          []string            `json:"Cmd"`
		Volumes      map[string]struct{} `json:"Volumes"`
		WorkingDir   string              `json:"WorkingDir"`
		Labels       map[string]string   `json:"Labels"`
	} `json:"config"`
	History []struct {
		CreatedBy  string `json:"created_by"`
		EmptyLayer bool   `json:"empty_layer"`
	} `json:"history"`
}

// configuration returns the configuration of a manifest. It is empty if it can't be read.
func (im imageViews) configuration(ctx context.Context, repo fsm.Repo, m manifest) (c configuration) {
	if blob, err := im.state.Blob(repo, m.Config.Digest); err == nil && blob.Size <= maxShownConfig {
		if from, err := im.openBlob(ctx, blob); err == nil {
			body, err := io.ReadAll(io.LimitReader(from, maxShownConfig))
			_ = from.Close()
			if err == nil {
				_ = json.Unmarshal(body, &c) // an artifact's configuration may not be JSON
			}
		}
	}
	return c
}

// describe adds the layers and the configuration of one platform. Content without a configuration has only layers.
func (im imageViews) describe(ctx context.Context, out *html.Image, repo fsm.Repo, m manifest) {
	c := im.configuration(ctx, repo, m)
	if out.Platform == "" && c.OS != "" {
		out.Platform = c.Platform.String()
		out.Platforms = []string{out.Platform}
	}
	out.Created, _ = time.Parse(time.RFC3339, c.Created)
	out.Layers = layersOf(m.Layers, c)
	for _, f := range []html.Fact{
		{Name: "Command", Value: strings.Join(append(c.Config.Entrypoint, c.Config.Cmd...), " ")},
		{Name: "User", Value: c.Config.User},
		{Name: "Ports", Value: strings.Join(slices.Sorted(maps.Keys(c.Config.ExposedPorts)), " ")},
		{Name: "Directory", Value: c.Config.WorkingDir},
		{Name: "Volumes", Value: strings.Join(slices.Sorted(maps.Keys(c.Config.Volumes)), " ")},
	} {
		if f.Value != "" {
			out.Configuration = append(out.Configuration, f)
		}
	}
	for _, v := range c.Config.Env[:min(len(c.Config.Env), maxRows)] {
		name, value, _ := strings.Cut(v, "=")
		out.Variables = append(out.Variables, html.Fact{Name: name, Value: value})
	}
	labels := slices.Sorted(maps.Keys(c.Config.Labels))
	for _, name := range labels[:min(len(labels), maxRows)] {
		out.Labels = append(out.Labels, html.Fact{Name: name, Value: c.Config.Labels[name]})
	}
}

// layersOf returns the steps of an image's history with their layers. If the history and the manifest disagree about
// the number of layers, it returns the layers with their titles or types.
func layersOf(layers []fsm.Descriptor, c configuration) (out []html.Layer) {
	steps := 0
	for _, h := range c.History {
		if !h.EmptyLayer {
			steps++
		}
	}
	if steps != len(layers) || len(c.History) > maxRows {
		for _, l := range layers[:min(len(layers), maxRows)] {
			out = append(out, html.Layer{
				Command: cmp.Or(l.Annotations["org.opencontainers.image.title"], l.MediaType), Digest: l.Digest.String(),
				Bytes: l.Size,
			})
		}
		return out
	}
	for _, h := range c.History {
		step := html.Layer{Command: instruction(h.CreatedBy)}
		if !h.EmptyLayer {
			step.Digest, step.Bytes = layers[0].Digest.String(), layers[0].Size
			layers = layers[1:]
		}
		out = append(out, step)
	}
	return out
}

// instruction returns the Dockerfile instruction of a step in an image's history, without the text that builders add.
func instruction(step string) string {
	step = strings.TrimSuffix(step, " # buildkit")
	step = strings.TrimSpace(strings.TrimPrefix(step, "/bin/sh -c #(nop)"))
	if strings.HasPrefix(step, "EXPOSE map[") {
		return strings.NewReplacer("map[", "", ":{}", "", "]", "").Replace(step)
	}
	if rest, ok := strings.CutPrefix(step, "/bin/sh -c "); ok {
		return "RUN " + rest
	}
	return strings.Replace(step, "RUN /bin/sh -c ", "RUN ", 1)
}

// attachments returns the signatures, SBOMs and so on of an image: its referrers, and what cosign stores under tags
// made from the image's digest. If more is true, there may be further ones.
func (im imageViews) attachments(repo fsm.Repo, d digest.Digest) (out []html.Attachment, more bool) {
	tag := strings.Replace(d.String(), ":", "-", 1)
	// State.Referrers also reads the whole index under this fallback tag, so skip it if that is large.
	if list, err := im.state.ResolveTag(repo, fsm.Tag(tag)); err == nil {
		info, err := im.state.StatManifest(repo, list)
		more = err != nil || info.Size > MaxListed
	}
	if !more {
		_ = im.state.Referrers(repo, d, fsm.ReferrerQuery{Brief: true}, func(found fsm.Descriptor) bool {
			if more = len(out) == maxAttachments; more {
				return false
			}
			if len(found.ArtifactType) > maxTypeLength {
				found.ArtifactType = strings.Clone(found.ArtifactType[:maxTypeLength]) // it may be as long as a manifest
			}
			kind, format := kindOf(found.ArtifactType + " " + found.Annotations["dev.sigstore.bundle.content"])
			if strings.HasSuffix(found.Annotations["dev.sigstore.bundle.predicateType"], "/cosign/sign/v1") {
				kind, format = "Signature", "cosign" // cosign 3 puts signatures in the envelope of attestations
			}
			out = append(out, html.Attachment{
				Kind: kind, Type: cmp.Or(format, found.ArtifactType, found.MediaType), Digest: found.Digest.String(),
			})
			return true
		})
	}
	for _, suffix := range []string{".sig", ".att", ".sbom"} {
		if found, err := im.state.ResolveTag(repo, fsm.Tag(tag+suffix)); err == nil {
			kind, _ := kindOf(suffix)
			out = append(out, html.Attachment{Kind: kind, Type: "cosign", Digest: found.String()})
		}
	}
	return out, more
}

// kindOf returns what kind of attachment an artifact type stands for, and its format if that is known.
func kindOf(artifactType string) (kind, format string) {
	for _, k := range []struct{ part, kind, format string }{
		{"sarif", "Report", "SARIF"},
		{"spdx", "SBOM", "SPDX"}, {"cyclonedx", "SBOM", "CycloneDX"}, {"syft", "SBOM", "Syft"}, {"sbom", "SBOM", ""},
		{"slsa", "Attestation", "SLSA"}, {"in-toto", "Attestation", "in-toto"}, {"dsse", "Attestation", "DSSE"},
		{".att", "Attestation", ""}, {"sigstore", "Signature", "Sigstore"}, {"cosign", "Signature", "cosign"},
		{"notary", "Signature", "Notary"}, {"sig", "Signature", ""},
	} {
		if strings.Contains(strings.ToLower(artifactType), k.part) {
			return k.kind, k.format
		}
	}
	return "Other", ""
}

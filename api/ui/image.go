package ui

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/api/access/httpguard"
	"pier/api/admin"
	"pier/api/client"
	"pier/api/ui/html"
	"pier/fsm"
	"pier/images"
	"pier/images/inspect"
	"pier/internal/oci"
)

const (
	// maxRows limits each list on the page of an image, such as its layers, platforms, variables and labels.
	maxRows = 500
	// maxDescription is how many characters of a description a page shows.
	maxDescription = 500
)

// imageViews builds the view data for images and their tags. Callers must check that the visitor may pull the images.
type imageViews struct {
	*images.Images
	admin *admin.Admin
}

// image returns the page of an image, or its raw manifest if the query asks for that.
func (im imageViews) image(r *http.Request, s *httpguard.Session, ref reference) (html.Body, error) {
	d, err := im.resolve(s, ref)
	if err != nil {
		return nil, err
	}

	// The page of an unsigned image says why it can't be pulled, so only the raw manifest needs a signature.
	wantsManifest := r.URL.Query().Has("manifest")
	content := images.Content{Repo: ref.repo, Tag: ref.tag}
	if wantsManifest {
		content.Manifest = d
	}
	if _, err := im.Gate.CheckRead(r.Context(), s.Who(), content); err != nil {
		return nil, err
	}

	if wantsManifest {
		manifest, err := im.Catalog.Manifest(ref.repo, d)
		return html.Raw(manifest.Body), err
	}

	info, err := im.Catalog.StatManifest(ref.repo, d)
	if err != nil {
		return nil, err
	}

	page := im.heading(s, ref, info)
	r = r.WithContext(inspect.WithBudget(r.Context()))
	im.addContents(r, s, &page, info)
	if s.MayPush(ref.repo) {
		im.compareWithPrevious(r.Context(), &page, ref, d)
	}

	page.Untagged, err = im.admin.Repositories.Outlook(r.Context(), s, ref.repo, d)
	if err != nil {
		return nil, err
	}

	err = im.addWarnings(r.Context(), s, &page)
	return page, err
}

// addWarnings marks an image that is in use, and adds what deleting the page's tag would affect.
func (im imageViews) addWarnings(ctx context.Context, s *httpguard.Session, page *html.Image) error {
	preview := im.admin.Repositories.Preview
	whole, err := preview(ctx, s, client.PreviewRequest{Repository: page.Repository, Digests: page.Digest})
	if err != nil {
		return err
	}
	page.InUse = whole.InUse > 0

	if page.MayDelete && whole.NeedsWarning() {
		page.Deletion, err = preview(ctx, s, client.PreviewRequest{Repository: page.Repository, Tag: page.Name})
	}
	return err
}

// resolve returns the full digest of the image that ref names.
func (im imageViews) resolve(s *httpguard.Session, ref reference) (digest.Digest, error) {
	if ref.digest == "" {
		return im.Catalog.ResolveTag(ref.repo, ref.tag)
	}

	short, err := fsm.ParseShortDigest(string(ref.digest))
	if err != nil {
		return "", err
	}
	return im.Catalog.CompleteDigest(s, ref.repo, short)
}

// heading returns an image page with only its top part filled in: the image's names, its history, and the actions that
// the visitor may take.
func (im imageViews) heading(s *httpguard.Session, ref reference, info fsm.ManifestInfo) html.Image {
	isRequestedTag := func(name string) bool { return name == string(ref.tag) }
	page := html.Image{
		Repository: string(ref.repo),
		Digest:     info.Digest.String(),
		Aliases:    slices.DeleteFunc(im.Catalog.ListedNames(ref.repo, info.Digest), isRequestedTag),
		Pushed:     info.Created,
		By:         info.By,
		Reference:  "@" + info.Digest.String(),
		MayTag:     im.mayTag(s, ref.repo),
		MayPurge:   s.Stale == nil && s.MayAdmin(ref.repo),
	}
	if ref.digest != "" {
		// An imported image is as old as its oldest tag.
		for _, name := range page.Aliases {
			if tag, ok := im.Catalog.Tag(ref.repo, oci.Tag(name)); ok && tag.Pushed.Before(page.Pushed) {
				page.Pushed = tag.Pushed
			}
		}
		return page
	}

	page.Name = string(ref.tag)
	page.Reference = ":" + string(ref.tag)
	page.MayDelete = s.Stale == nil && s.MayDelete(ref.repo)
	page.History = im.history(s, ref.repo, ref.tag, historyRows)
	if tag, ok := im.Catalog.Tag(ref.repo, ref.tag); ok {
		page.Pushed = tag.Pushed
		page.By = tag.By
	}
	return page
}

// addContents adds the image's contents and attachments to the page. For a multi-platform index, the page shows only
// the selected platform.
func (im imageViews) addContents(r *http.Request, s *httpguard.Session, page *html.Image, info fsm.ManifestInfo) {
	ctx, cancel := context.WithTimeout(r.Context(), detailTimeout)
	defer cancel()

	repo := oci.Repo(page.Repository)
	image := images.Reference{Repo: repo, Tag: oci.Tag(page.Name), Digest: info.Digest}
	described := im.Describe(ctx, image, images.DescribeOptions{Platform: r.URL.Query().Get("platform"), Signatures: true})

	page.Kind = html.Kind(described.Kind)
	page.IsBuildCache = im.Catalog.IsBuildCache(repo, info.Digest)
	page.Signed = signedOf(described.Signed)
	page.Attachments, page.More = attachmentRows(described)
	if subject := im.Catalog.Subject(s, repo, info.Digest, described.Manifest); subject != "" {
		page.Subject = im.referenceTo(repo, subject)
	}

	page.Platform = described.Platform.Name
	page.Platforms = described.Platforms[:min(len(described.Platforms), maxRows)]
	page.NoPlatform = len(described.Manifest.Manifests) > 0 && described.Platform.Digest == "" && !page.IsBuildCache

	page.Bytes = im.Inspector.SizeForDisplay(repo, info.Digest, info.ImageSize)
	if platform, err := im.Catalog.StatManifest(repo, described.Platform.Digest); err == nil {
		page.Bytes = platform.ImageSize
	}

	switch {
	case page.IsBuildCache:
		addConfiguration(page, described)
	case page.Kind == html.KindImage:
		page.Annotations = annotationsOf(described.Manifest, described.Selected)
		addConfiguration(page, described)
		page.Reports = im.imageReports(ctx, r.URL.Query(), repo, info.Digest, described.Platform)
		offerDismissal(s, page.Reports)
	default:
		from, _ := strconv.ParseUint(r.URL.Query().Get("from"), 10, 24)
		page.Artifact = im.artifact(ctx, repo, info, described.Manifest, int(from))
		page.Artifact.Files, page.Artifact.MoreFiles = im.files(ctx, repo, described.Artifact)
		page.ORASPullsAll = described.Artifact.ORASPullsAll()
		page.Type = described.Artifact.Type
	}

	if page.Platform == "" && page.Type == "" {
		page.Type = described.Selected.Type(info.MediaType)
	}
}

// referenceTo returns ":TAG" with the most specific tag of an image, or "@DIGEST" if the image has no tag.
func (im imageViews) referenceTo(repo oci.Repo, d digest.Digest) string {
	if names := im.Catalog.ListedNames(repo, d); len(names) > 0 {
		return ":" + names[0]
	}
	return "@" + d.String()
}

// description returns the description of a repository, shortened for its page.
func (im imageViews) description(ctx context.Context, repo oci.Repo) string {
	text := im.Catalog.Description(ctx, repo)
	if runes := []rune(text); len(runes) > maxDescription {
		return string(runes[:maxDescription]) + "…"
	}
	return text
}

// compareWithPrevious marks the layers that the image d shares with the image that it replaced.
func (im imageViews) compareWithPrevious(ctx context.Context, page *html.Image, ref reference, d digest.Digest) {
	replaced := im.Catalog.Previous(ref.repo, d, append(slices.Clone(page.Aliases), string(ref.tag)))
	if replaced == "" {
		return
	}

	oldLayers := im.Inspector.ForDisplay(ctx, ref.repo).LayerSet(replaced, page.Platform)

	previous := html.Previous{Reference: im.referenceTo(ref.repo, replaced)}
	for i, layer := range page.Layers {
		if oldLayers[digest.Digest(layer.Digest)] {
			page.Layers[i].Known = true
			previous.Same += layer.Bytes
		} else {
			previous.New += layer.Bytes
		}
	}

	if previous.Same > 0 {
		page.Previous = &previous
	}
}

// addConfiguration adds the layers and the configuration of one platform to the page. The configuration may be empty.
func addConfiguration(page *html.Image, described images.Description) {
	page.Created = described.Created

	for _, step := range described.Selected.Steps(described.Config, maxRows) {
		layer := html.Layer{Command: step.Instruction, Digest: step.Layer.Digest.String(), Bytes: step.Layer.Size}
		page.Layers = append(page.Layers, layer)
	}

	runtime := described.Config.Runtime
	facts := []html.Fact{
		{Name: "Command", Value: strings.Join(slices.Concat(runtime.Entrypoint, runtime.Cmd), " ")},
		{Name: "User", Value: runtime.User},
		{Name: "Ports", Value: strings.Join(slices.Sorted(maps.Keys(runtime.ExposedPorts)), " ")},
		{Name: "Directory", Value: runtime.WorkingDir},
		{Name: "Volumes", Value: strings.Join(slices.Sorted(maps.Keys(runtime.Volumes)), " ")},
	}
	page.Configuration = slices.DeleteFunc(facts, func(fact html.Fact) bool { return fact.Value == "" })

	for _, variable := range runtime.Env[:min(len(runtime.Env), maxRows)] {
		name, value, _ := strings.Cut(variable, "=")
		page.Variables = append(page.Variables, html.Fact{Name: name, Value: value})
	}
	page.Labels = sortedFacts(runtime.Labels)
}

// annotationsOf returns the annotations of an image, followed by those that its selected platform adds.
func annotationsOf(image, platform inspect.Manifest) []html.Fact {
	facts := sortedFacts(image.Annotations)
	for _, fact := range sortedFacts(platform.Annotations) {
		if !slices.Contains(facts, fact) {
			facts = append(facts, fact)
		}
	}
	return facts
}

// sortedFacts returns the first maxRows labels or annotations, sorted by name.
func sortedFacts(values map[string]string) []html.Fact {
	names := slices.Sorted(maps.Keys(values))

	var facts []html.Fact
	for _, name := range names[:min(len(names), maxRows)] {
		facts = append(facts, html.Fact{Name: name, Value: values[name]})
	}
	return facts
}

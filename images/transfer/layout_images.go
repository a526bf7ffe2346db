package transfer

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/jsonlimit"
	"pier/internal/oci"
)

// attachmentSuffixes maps the kinds of attachments to the suffixes of the tags under which cosign looks for them.
var attachmentSuffixes = map[string]string{"sigs": ".sig", "atts": ".att", "sboms": ".sbom"}

// name returns the reference that the layout gives the entry, or "" if there is none.
func (e indexEntry) name() string {
	return cmp.Or(e.Annotations.ImageName, e.Annotations.Name)
}

// kind returns what `cosign save` or Hauler says that the entry is, such as "image" or "sigs". Otherwise it returns "".
func (e indexEntry) kind() string {
	tool, kind, _ := strings.Cut(e.Annotations.Kind, "/")
	if tool != "dev.cosignproject.cosign" && tool != "dev.hauler" {
		return ""
	}
	return kind
}

// layoutLister works out the images of an OCI layout, so that each entry of index.json is either copied or reported.
type layoutLister struct {
	*ociLayout
	fullNames bool
	reached   map[digest.Digest]bool // the manifests and blobs that the images listed so far lead to
}

// addEntries lists the images for the entries of index.json.
func (l *layoutLister) addEntries(ctx context.Context, entries []indexEntry) error {
	if whole, ok := l.asOneImage(entries); ok {
		entries = []indexEntry{whole}
	}

	var attachments []indexEntry
	var unnamed []digest.Digest
	byName := make(map[string][]digest.Digest)

	for _, entry := range entries {
		switch {
		case attachmentSuffixes[entry.kind()] != "":
			attachments = append(attachments, entry)
		case entry.name() == "" || strings.HasPrefix(entry.kind(), "referrers"):
			unnamed = append(unnamed, entry.Digest) // Hauler gives a referrer the name of its subject.
		default:
			l.add(entry.name(), entry.image(), l.fullNames)
			byName[entry.name()] = append(byName[entry.name()], entry.Digest)
		}
	}

	isFromCosign := slices.ContainsFunc(entries, func(e indexEntry) bool { return e.kind() != "" && e.name() == "" })
	if isFromCosign {
		if err := l.findUnlistedReferrers(ctx); err != nil {
			return err
		}
	}

	savedByID := l.imagesSavedByID()
	if len(unnamed) > 0 || len(savedByID) > 0 {
		byName[""] = l.addUnnamed(ctx, unnamed)
		l.addUnlisted(ctx, savedByID)
	}

	for _, entry := range attachments {
		l.addAttachment(entry, byName[entry.name()])
	}
	return ctx.Err()
}

// asOneImage recognizes an index.json that is itself the index of a multi-platform image, as apko writes it. It makes
// that file available as a manifest, and returns an entry for it.
func (l *layoutLister) asOneImage(entries []indexEntry) (indexEntry, bool) {
	standsAlone := func(e indexEntry) bool { return e.name() != "" || e.kind() != "" }
	if slices.ContainsFunc(entries, standsAlone) || exists(l, dockerListFile) {
		return indexEntry{}, false
	}

	body, _, err := readFile(l, v1.ImageIndexFile, inspect.MaxDecoded)
	if err != nil {
		return indexEntry{}, false
	}

	var list v1.Index
	if err := jsonlimit.Unmarshal(body, &list, oci.MaxDecodedManifest); err != nil || !hasOneImagePerPlatform(list) {
		return indexEntry{}, false
	}

	whole := indexEntry{MediaType: cmp.Or(list.MediaType, v1.MediaTypeImageIndex), Digest: digest.FromBytes(body)}
	if _, err := oci.ParseManifest(whole.MediaType, body); err != nil {
		return indexEntry{}, false
	}

	l.types[whole.Digest] = whole.MediaType
	l.generated[string(whole.Digest)] = body
	return whole, true
}

// hasOneImagePerPlatform reports whether an index lists images for several platforms, each of them once. The index may
// have nothing else, apart from BuildKit's attestations.
func hasOneImagePerPlatform(list v1.Index) bool {
	seen := make(map[[4]string]bool)

	for _, entry := range list.Manifests {
		platform := entry.Platform
		if platform == nil || platform.OS == "" || !inspect.IsImageManifest(entry.MediaType) {
			return false
		}
		if platform.OS == "unknown" {
			continue
		}

		key := [4]string{platform.OS, platform.OSVersion, platform.Architecture, platform.Variant}
		if seen[key] {
			return false
		}
		seen[key] = true
	}
	return len(seen) > 1
}

// addAttachment lists a signature, attestation or SBOM under the tag that cosign expects. The layout doesn't record the
// subject, which is the image that has the same name.
func (l *layoutLister) addAttachment(entry indexEntry, sameName []digest.Digest) {
	repo, tag := nameInLayout(entry.name())
	_, isAttachmentTag := fsm.DigestInTag(oci.Tag(tag))
	image := entry.image()

	switch {
	case isAttachmentTag:
		image.Tag = tag
	case len(sameName) == 1:
		image.Tag = strings.Replace(string(sameName[0]), ":", "-", 1) + attachmentSuffixes[entry.kind()]
	default:
		image.Err = fmt.Errorf("the layout has %d images to which this attachment could belong; "+
			"run `cosign save` with a new directory for each image", len(sameName))
	}

	repo = repositoryName(repo, l.fullNames)
	l.imageSet[repo] = append(l.imageSet[repo], image)
}

// findUnlistedReferrers searches the blobs for referrers, because cosign 3 saves them without an entry in index.json.
// See https://github.com/sigstore/cosign/issues/4695.
func (l *layoutLister) findUnlistedReferrers(ctx context.Context) error {
	return l.eachFile(path.Join(v1.ImageBlobsDir, digest.SHA256.String()), func(name string) error {
		d := digest.NewDigestFromEncoded(digest.SHA256, name)
		if parsed := l.parse(ctx, d); parsed.Subject != "" {
			l.types[d] = parsed.MediaType
		}
		return ctx.Err()
	})
}

// addUnnamed lists the unnamed manifests that aren't platforms or referrers of another image. They stay untagged,
// except that the only image in a layout gets the tag latest. It returns those that have no subject.
func (l *layoutLister) addUnnamed(ctx context.Context, unnamed []digest.Digest) []digest.Digest {
	for _, images := range l.imageSet {
		for _, image := range images {
			l.reach(ctx, image.Digest)
		}
	}

	// A referrer whose subject is absent can be placed only if the layout has a single repository.
	repos := slices.Collect(maps.Keys(l.imageSet))
	orphanRepo := ""
	if len(repos) == 1 {
		orphanRepo = repos[0]
	}

	roots := l.findRoots(ctx, unnamed)
	for _, d := range roots {
		image := indexEntry{Digest: d}.image()
		if len(repos) == 0 && len(roots) == 1 {
			image.Tag = "latest"
		}
		l.imageSet[""] = append(l.imageSet[""], image)
	}

	for _, d := range unnamed {
		if l.reached[d] {
			continue
		}
		l.reach(ctx, d)

		image := indexEntry{Digest: d}.image()
		image.Subject = l.parse(ctx, d).Subject
		l.imageSet[orphanRepo] = append(l.imageSet[orphanRepo], image)
	}
	return roots
}

// findRoots returns the candidates that are images in their own right, and marks their content as reached.
func (l *layoutLister) findRoots(ctx context.Context, candidates []digest.Digest) []digest.Digest {
	isPart := make(map[digest.Digest]bool)
	for _, d := range candidates {
		parsed := l.parse(ctx, d)
		if parsed.Subject != "" && len(l.types) > 1 {
			isPart[d] = true
			continue
		}

		for _, child := range parsed.Manifests {
			isPart[child.Digest] = true
		}
	}

	var roots []digest.Digest
	for _, d := range candidates {
		if !isPart[d] && !l.reached[d] {
			roots = append(roots, d)
			l.reach(ctx, d)
		}
	}
	return roots
}

// reach marks everything that is copied together with a manifest.
func (l *layoutLister) reach(ctx context.Context, root digest.Digest) {
	for queue := []digest.Digest{root}; len(queue) > 0; queue = queue[1:] {
		d := queue[0]
		if l.reached[d] {
			continue
		}
		l.reached[d] = true

		parsed := l.parse(ctx, d)
		for _, blob := range parsed.Blobs {
			if _, isListed := l.types[blob.Digest]; !isListed {
				l.reached[blob.Digest] = true
			}
		}
		for _, child := range parsed.Manifests {
			queue = append(queue, child.Digest)
		}

		// The referrers of an absent platform aren't copied with its index.
		if parsed.Size > 0 {
			referrers, _ := l.Referrers(ctx, "", d) // The transfer reports the manifests that can't be read.
			queue = append(queue, referrers...)
		}
	}
}

// parse reads a manifest. It returns the zero value if that fails, and leaves the error for the transfer to report.
func (l *layoutLister) parse(ctx context.Context, d digest.Digest) oci.Parsed {
	if _, err := oci.ParseDigest(string(d)); err != nil || ctx.Err() != nil {
		return oci.Parsed{}
	}

	mediaType, body, err := l.Manifest(ctx, "", string(d))
	if err != nil {
		return oci.Parsed{}
	}

	parsed, err := oci.ParseManifest(mediaType, body)
	if err != nil {
		return oci.Parsed{}
	}
	return parsed
}

// imagesSavedByID returns the unnamed images in Docker's manifest.json. It returns nil if the layout has no such list.
func (l *layoutLister) imagesSavedByID() []dockerImage {
	list, err := readDockerList(l)
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(list, func(image dockerImage) bool { return len(image.RepoTags) > 0 })
}

// addUnlisted lists the images from manifest.json that index.json doesn't lead to. Docker 25 omits an image from
// index.json if it is saved by its ID.
func (l *layoutLister) addUnlisted(ctx context.Context, images []dockerImage) {
	saved := newDockerArchive(l.files)
	saved.manifests = l.generated

	for _, image := range images {
		if l.reached[image.id()] || ctx.Err() != nil {
			continue
		}

		d, err := saved.makeManifest(image)
		l.add(image.shortID(), Image{Digest: d, Err: err}, l.fullNames)
	}
}

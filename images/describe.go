package images

import (
	"cmp"
	"context"
	"math"
	"time"

	"pier/images/inspect"
)

// Description is what the admin API and the web UI show about one image or artifact. Whatever can't be read is empty,
// so a Description proves nothing.
type Description struct {
	Manifest inspect.Manifest
	Kind     inspect.Kind
	// Type is the most specific media type of an artifact.
	Type string
	// Artifact lists the files of anything but an image.
	Artifact inspect.Artifact

	// Platform is the selected platform, which has a digest only if an index lists it. Platforms names all that are
	// stored.
	Platform  inspect.PlatformImage
	Platforms []string
	// Selected is the manifest of that platform. For an index of artifacts without platforms, it holds all their files.
	Selected inspect.Manifest
	// MoreFiles reports that Selected lacks some of those files.
	MoreFiles bool
	// Config is the configuration of Selected, if that is an image.
	Config  inspect.Config
	Created time.Time

	Signed      Signed
	Attachments []inspect.Attachment
	// MoreAttachments reports that the list is incomplete.
	MoreAttachments bool
}

// DescribeOptions says what a Description covers.
type DescribeOptions struct {
	// Platform is the platform to select from an index. If that isn't stored, another one is selected.
	Platform string
	// Signatures fills in Description.Signed.
	Signatures bool
}

// Describe reads an image for display. The caller must have checked that its client may pull from the repository. ctx
// should come from inspect.WithBudget, and its deadline limits the wait for blobs on other nodes.
//
// The parts are read in the order of their importance, because a flood of attachments can use up the budget.
func (i *Images) Describe(ctx context.Context, image Reference, options DescribeOptions) Description {
	inspection := i.Inspector.Inspect(ctx, image.Repo)
	display := inspection.ForDisplay()

	manifest := display.Manifest(image.Digest, inspect.MaxShownManifest)
	kind := display.Kind(image.Digest, manifest)
	selection := display.Select(manifest, options.Platform)
	d := Description{
		Manifest:  manifest,
		Kind:      kind,
		Platform:  selection.Platform,
		Platforms: inspect.PresentNames(selection.Platforms, math.MaxInt),
		Selected:  selection.Manifest,
	}

	if options.Signatures {
		d.Signed = i.Signatures.Describe(ctx, image)
	}

	attachments, err := inspection.Attachments(image.Digest)
	d.Attachments = attachments
	d.MoreAttachments = err != nil

	if kind != inspect.KindImage {
		d.addArtifact(display.Artifact(image.Digest, manifest, inspect.MaxShownManifest))
	}
	if d.Selected.Config.Digest != "" && d.Selected.Kind() == inspect.KindImage {
		d.Config = display.Config(ctx, d.Selected, inspect.MaxShownConfig)
	}

	// Without an index, only the configuration names the platform.
	if d.Platform.Name == "" && d.Config.IsKnown() {
		d.Platform.Name = d.Config.Platform.String()
		d.Platforms = []string{d.Platform.Name}
	}

	d.Created = d.Selected.CreatedAt(d.Config)
	return d
}

func (d *Description) addArtifact(artifact inspect.Artifact) {
	d.Artifact = artifact
	if d.Selected.Config.Digest != "" {
		d.Type = cmp.Or(d.Manifest.ArtifactType, d.Selected.Type(""))
		return
	}

	d.Type = artifact.Type
	d.Selected = inspect.Manifest{}
	if len(d.Manifest.Manifests) > 0 && len(artifact.Parts) > 0 {
		d.Selected = inspect.Manifest{Config: artifact.Parts[0].Config, Layers: artifact.Layers()}
		d.MoreFiles = artifact.IsPartial
	}
}

// Signed says who has signed an image, and whether that is enough.
type Signed struct {
	Verdict
	// Missing names the signers whose missing signatures make a policy block the image.
	Missing []string
	// Unread reports that a signature couldn't be read in time.
	Unread bool
}

// Describe verifies the signatures of an image for display. If they can't be read, the result says so.
func (s *Signatures) Describe(ctx context.Context, image Reference) Signed {
	// The policy comes first, because finding all other signers as well can use up the time.
	missing, policyErr := s.MissingForPull(ctx, image)
	verdict, err := s.Verify(ctx, image.Repo, image.Digest)
	return Signed{Verdict: verdict, Missing: missing, Unread: policyErr != nil || err != nil}
}

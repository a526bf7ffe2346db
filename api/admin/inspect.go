package admin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/inspect"
	"pier/images/report"
	"pier/internal/oci"
)

// inspectImage describes an image. Like the image's web page, it also describes an image that lacks a required
// signature.
func (rs Repositories) inspectImage(
	ctx context.Context, s *httpguard.Session, in client.InspectRequest,
) (client.Image, error) {
	repo := oci.Repo(in.Repository)
	if _, err := rs.images.Gate.CheckRead(ctx, s.Who(), images.Content{Repo: repo}); err != nil {
		return client.Image{}, err
	}

	name := client.ImageRequest{Repository: in.Repository, Tag: in.Tag, Digest: in.Digest}
	d, err := resolveImage(rs.images.Catalog, s, name)
	if err != nil {
		return client.Image{}, err
	}

	info, err := rs.state.StatManifest(repo, d)
	if err != nil {
		return client.Image{}, err
	}

	tags, err := rs.state.TagsOf(repo, d, pageSize+1)
	if err != nil {
		return client.Image{}, err
	}

	image := client.Image{
		Repository: in.Repository,
		Digest:     d.String(),
		MediaType:  info.MediaType,
		Bytes:      rs.images.Inspector.SizeForDisplay(repo, d, info.ImageSize),
		Stored:     info.Created,
		By:         info.By,
	}

	if len(tags) > pageSize {
		tags = tags[:pageSize]
		image.Omitted = append(image.Omitted, fmt.Sprintf("only %d tags are shown; `pier image ls` lists all", pageSize))
	}
	image.Tags = toStrings(slices.DeleteFunc(tags, func(tag oci.Tag) bool { return s.HidesTag(repo, tag) }))

	image.Untagged, err = rs.Outlook(ctx, s, repo, d)
	if err != nil {
		return client.Image{}, err
	}

	rs.addContents(ctx, &image, info, in.Platform)
	if in.Platform != "" && in.Platform != image.Platform {
		return client.Image{}, apierr.New(404, apierr.ManifestUnknown, "the image has no platform %.80q here; it has %s",
			in.Platform, cmp.Or(strings.Join(image.Platforms, ", "), "none"))
	}

	return image, nil
}

// addContents adds an image's attachments, and the details of one of its platforms.
func (rs Repositories) addContents(ctx context.Context, image *client.Image, info fsm.ManifestInfo, platform string) {
	repo := oci.Repo(image.Repository)
	ctx = inspect.WithBudget(ctx)
	inspection := rs.images.Inspector.Inspect(ctx, repo)
	display := inspection.ForDisplay()

	manifest := display.Manifest(info.Digest, inspect.MaxShownManifest)
	kind := display.Kind(info.Digest, manifest)
	image.Kind = string(kind)
	image.Annotations = manifest.Annotations

	attachments, err := inspection.Attachments(info.Digest)
	image.Attachments = convertAll(attachments, func(a inspect.Attachment) client.ImageAttachment {
		return client.ImageAttachment{
			Kind:      a.Kind,
			Type:      a.Type,
			Digest:    a.ShownDigest().String(),
			Platform:  a.Platform,
			Inherited: a.Borrowed,
		}
	})
	if err != nil {
		image.Omitted = append(image.Omitted, "the image may have more attachments; the referrers API lists all")
	}

	selected := display.Select(manifest, platform)
	image.Platform = selected.Platform.Name
	image.Platforms = inspect.PresentNames(selected.Platforms, math.MaxInt)

	if kind != inspect.KindImage {
		selected.Manifest = addArtifact(image, display, info.Digest, manifest, selected)
	}

	ctx, cancel := context.WithTimeout(ctx, platformsTimeout)
	defer cancel()

	var config inspect.Config
	if selected.Manifest.Config.Digest == "" {
		image.Omitted = append(image.Omitted, "no layers are shown: no platform is stored, or its manifest is too large")
	} else if selected.Manifest.Kind() == inspect.KindImage {
		config = display.Config(ctx, selected.Manifest, inspect.MaxShownConfig)
		if config.OS == "" {
			image.Omitted = append(image.Omitted, "the configuration is incomplete, too large, or unavailable now")
		}
	}

	if !inspection.IsArtifact(info.Digest) {
		if platform == "" {
			selected.Platform.Digest = "" // The verdict covers all platforms, unless the caller has asked for one.
		}

		covered := report.Selection{Repo: repo, Image: info.Digest, Platform: selected.Platform.Digest}
		rs.addFindings(ctx, image, covered)
	}

	addConfiguration(image, selected.Manifest, config)
}

// addArtifact adds the type of an artifact, and returns a manifest with the files to list. For an index without
// platforms, those are the files of all its entries.
func addArtifact(
	image *client.Image, display inspect.Display, d digest.Digest, manifest inspect.Manifest, selected inspect.Selection,
) inspect.Manifest {
	if selected.Manifest.Config.Digest != "" {
		image.ArtifactType = cmp.Or(manifest.ArtifactType, selected.Manifest.Type(""))
		return selected.Manifest
	}

	artifact := display.Artifact(d, manifest, inspect.MaxShownManifest)
	image.ArtifactType = artifact.Type
	if len(artifact.Parts) == 0 || len(manifest.Manifests) == 0 {
		return inspect.Manifest{}
	}

	if artifact.IsPartial {
		image.Omitted = append(image.Omitted, "the artifact has more files than are shown")
	}
	return inspect.Manifest{Config: artifact.Parts[0].Config, Layers: artifact.Layers()}
}

// countFindings converts a summary, without its dismissed findings.
func countFindings(summary report.Summary) *client.ImageFindings {
	verdict, caveats := summary.Verdict()
	findings := &client.ImageFindings{
		Verdict:    string(verdict),
		Reasons:    toStrings(caveats),
		Ignored:    summary.Ignored,
		Scanned:    summary.Scanned,
		Unreadable: len(summary.Unreadable) + len(summary.Pending),
		Omitted:    summary.OmittedCount(),
	}

	if failure := summary.Failure; failure != nil {
		scanner := cmp.Or(failure.Tool, "a scanner") + ", run by " + cmp.Or(failure.By, "anonymous")
		findings.Failure = cmp.Or(failure.Reason, "the run didn't finish") + " (" + scanner + ")"
	}

	for severity := report.Critical; severity >= report.Unknown; severity-- {
		if count := summary.Counts[severity]; count > 0 {
			findings.Counts = append(findings.Counts, client.FindingCount{Severity: severity.String(), Count: count})
		}
	}

	return findings
}

// addFindings adds what the reports say.
func (rs Repositories) addFindings(ctx context.Context, image *client.Image, covered report.Selection) {
	summary, done := rs.images.Reports.Summarize(ctx, covered)
	defer done()

	findings := countFindings(summary)
	image.Findings = findings

	for i, result := range summary.Dismissed {
		if i == pageSize {
			image.Omitted = append(image.Omitted, fmt.Sprintf("only %d dismissed findings are shown", pageSize))
			break
		}

		findings.Dismissed = append(findings.Dismissed, client.DismissedFinding{
			ID:        result.ID,
			Package:   result.Package,
			Dismissal: *DescribeDismissal(result.Dismissal, result.DismissedIn.ShownManifest(), result.DismissedIn.By),
		})
	}
}

// addConfiguration adds the layers and the configuration of one platform. The configuration may be empty.
func addConfiguration(image *client.Image, manifest inspect.Manifest, config inspect.Config) {
	if image.Platform == "" && config.IsKnown() {
		image.Platform = config.Platform.String()
		image.Platforms = []string{image.Platform}
	}
	image.Created = manifest.CreatedAt(config)

	steps := manifest.Steps(config, max(len(manifest.Layers), pageSize))
	steps = slices.DeleteFunc(steps, func(step inspect.Step) bool { return step.Layer.Digest == "" })
	image.Layers = convertAll(steps, func(step inspect.Step) client.ImageLayer {
		return client.ImageLayer{
			Digest:      step.Layer.Digest.String(),
			Bytes:       step.Layer.Size,
			Description: step.Instruction,
			Name:        inspect.FilePath(step.Layer),
			MediaType:   step.Layer.MediaType,
		}
	})

	runtime := config.Runtime
	image.Config = client.ImageConfig{
		Entrypoint: runtime.Entrypoint,
		Cmd:        runtime.Cmd,
		User:       runtime.User,
		WorkingDir: runtime.WorkingDir,
		Env:        runtime.Env,
		Ports:      slices.Sorted(maps.Keys(runtime.ExposedPorts)),
		Volumes:    slices.Sorted(maps.Keys(runtime.Volumes)),
		Labels:     runtime.Labels,
	}
}

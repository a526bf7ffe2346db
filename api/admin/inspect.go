package admin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/client"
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

	rs.addContents(ctx, &image, images.Reference{Repo: repo, Digest: d}, in.Platform)
	if in.Platform != "" && in.Platform != image.Platform {
		return client.Image{}, apierr.New(404, apierr.ManifestUnknown, "the image has no platform %.80q here; it has %s",
			in.Platform, cmp.Or(strings.Join(image.Platforms, ", "), "none"))
	}

	return image, nil
}

// addContents adds an image's attachments, and the details of one of its platforms.
func (rs Repositories) addContents(ctx context.Context, image *client.Image, ref images.Reference, platform string) {
	ctx, cancel := context.WithTimeout(inspect.WithBudget(ctx), platformsTimeout)
	defer cancel()

	described := rs.images.Describe(ctx, ref, images.DescribeOptions{Platform: platform})
	image.Kind = string(described.Kind)
	image.ArtifactType = described.Type
	image.Annotations = described.Manifest.Annotations
	image.Platform = described.Platform.Name
	image.Platforms = described.Platforms
	image.Created = described.Created
	image.Attachments = convertAll(described.Attachments, clientAttachment)
	image.Omitted = append(image.Omitted, omissionsOf(described)...)
	addConfiguration(image, described.Selected, described.Config)

	if rs.images.Inspector.Inspect(ctx, ref.Repo).IsArtifact(ref.Digest) {
		return
	}

	// The verdict covers all platforms, unless the caller has asked for one.
	covered := report.Selection{Repo: ref.Repo, Image: ref.Digest}
	if platform != "" {
		covered.Platform = described.Platform.Digest
	}
	rs.addFindings(ctx, image, covered)
}

func clientAttachment(a inspect.Attachment) client.ImageAttachment {
	return client.ImageAttachment{
		Kind:      a.Kind,
		Type:      a.Type,
		Digest:    a.ShownDigest().String(),
		Platform:  a.Platform,
		Inherited: a.Borrowed,
	}
}

// omissionsOf says what a description lacks.
func omissionsOf(described images.Description) (omitted []string) {
	if described.MoreAttachments {
		omitted = append(omitted, "the image may have more attachments; the referrers API lists all")
	}
	if described.MoreFiles {
		omitted = append(omitted, "the artifact has more files than are shown")
	}

	if described.Selected.Config.Digest == "" {
		return append(omitted, "no layers are shown: no platform is stored, or its manifest is too large")
	}
	if described.Selected.Kind() == inspect.KindImage && described.Config.OS == "" {
		omitted = append(omitted, "the configuration is incomplete, too large, or unavailable now")
	}
	return omitted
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

		UnreadableSBOMs: len(summary.UnreadableSBOMs),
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

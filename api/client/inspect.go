package client

import "time"

// InspectRequest names the image to describe.
type InspectRequest struct {
	// Repository is the name of the image's repository.
	Repository string `json:"repository"`
	// Tag is one of the image's tags. It is ignored if `digest` is set.
	Tag string `json:"tag,omitempty"`
	// Digest is the image's full digest, or at least its first 12 hexadecimal digits.
	Digest string `json:"digest,omitempty"`
	// Platform selects a platform such as `linux/arm64`. The default is the first platform that is stored completely.
	Platform string `json:"platform,omitempty"`
}

func (r InspectRequest) repo() string { return r.Repository }

// Image describes an image or another artifact. For an index, the layers and the configuration are those of `platform`.
type Image struct {
	// Repository is the name of the image's repository.
	Repository string `json:"repository"`
	// Digest is the digest of the manifest or the index.
	Digest string `json:"digest"`
	// MediaType is the media type of the manifest or the index.
	MediaType string `json:"media_type"`
	// Kind is `image`, `chart` or `file`.
	Kind string `json:"kind"`
	// ArtifactType says what a chart or another artifact contains. It is the manifest's `artifactType`, or else the media
	// type of its configuration, and is omitted for container images.
	ArtifactType string `json:"artifact_type,omitempty"`
	// Tags lists the tags that point at the image.
	Tags []string `json:"tags"`
	// Untagged says what keeps an image that has no tag, or when it will be removed. It is omitted unless the caller may
	// push.
	Untagged Outlook `json:"untagged,omitzero"`
	// Bytes is the size of the image with all its platforms.
	Bytes int64 `json:"bytes"`
	// Stored is when the image arrived in this repository.
	Stored time.Time `json:"stored,omitzero"`
	// By is the account that first pushed the image. It is empty for anonymous clients.
	By string `json:"by,omitempty"`
	// Created is when the image was built, if the image says so.
	Created time.Time `json:"created,omitzero"`
	// Platforms lists the platforms that the repository has.
	Platforms []string `json:"platforms,omitempty"`
	// Platform is the selected platform.
	Platform string `json:"platform,omitempty"`
	// Config says how a container runtime starts the image.
	Config ImageConfig `json:"config"`
	// Annotations holds the annotations of the manifest or the index.
	Annotations map[string]string `json:"annotations,omitempty"`
	// Layers lists the layers or files in order.
	Layers []ImageLayer `json:"layers"`
	// Attachments lists the image's signatures, attestations, SBOMs and reports.
	Attachments []ImageAttachment `json:"attachments"`
	// Findings summarizes the scan reports of `platform`. It is omitted for artifacts that aren't container images.
	Findings *ImageFindings `json:"findings,omitempty"`
	// Omitted says what is missing from this description, and why.
	Omitted []string `json:"omitted,omitempty"`
}

// ImageFindings is what all current scan reports and VEX documents say about one platform of an image.
type ImageFindings struct {
	// Verdict is `clean`, `vulnerable` or `unknown`. Only a recent, complete scan gives `clean`.
	Verdict string `json:"verdict"`
	// Reasons says why the image may have further vulnerabilities, for example `scan is out of date`.
	Reasons []string `json:"reasons,omitempty"`
	// Ignored is the number of VEX statements that name a finding, but are about another product or don't count.
	Ignored int `json:"ignored_statements,omitempty"`
	// Scanned is true after a successful vulnerability scan. Otherwise, empty counts don't mean that the image is clean.
	Scanned bool `json:"scanned"`
	// Counts lists the severities that have findings, the most severe first. Dismissed findings aren't counted.
	Counts []FindingCount `json:"counts,omitempty"`
	// Dismissed lists the findings that a VEX statement or a rule of the scanner has dismissed.
	Dismissed []DismissedFinding `json:"dismissed,omitempty"`
	// Failure describes the latest scan if it has failed. Earlier reports still count.
	Failure string `json:"failure,omitempty"`
	// Unreadable is the number of reports that are malformed, too large, unavailable or in an unknown format.
	Unreadable int `json:"unreadable,omitempty"`
	// UnreadableSBOMs is the number of SBOMs in SPDX or Syft's format that can't be read. They don't affect the verdict.
	UnreadableSBOMs int `json:"unreadable_sboms,omitempty"`
	// Omitted is the least number of reports that were left out because the image has too many.
	Omitted int `json:"omitted,omitempty"`
}

// FindingCount is the number of findings that have one severity.
type FindingCount struct {
	// Severity is `unknown`, `low`, `medium`, `high` or `critical`.
	Severity string `json:"severity"`
	// Count is the number of findings.
	Count int `json:"count"`
}

// DismissedFinding is a vulnerability that doesn't count for an image.
type DismissedFinding struct {
	// ID identifies the vulnerability.
	ID string `json:"id"`
	// Package is the name of the package in which a scanner found it.
	Package string `json:"package"`
	// Dismissal says who dismissed it, and why.
	Dismissal Dismissal `json:"dismissal"`
}

// ImageConfig holds the runtime configuration of a container image.
type ImageConfig struct {
	// Entrypoint is the program to start, with its fixed arguments.
	Entrypoint []string `json:"entrypoint,omitempty"`
	// Cmd is the default command, or the default arguments of the entrypoint.
	Cmd []string `json:"cmd,omitempty"`
	// User is the user that the process runs as.
	User string `json:"user,omitempty"`
	// WorkingDir is the working directory of the process.
	WorkingDir string `json:"working_dir,omitempty"`
	// Env lists the environment variables in the form `NAME=VALUE`.
	Env []string `json:"env,omitempty"`
	// Ports lists the exposed ports.
	Ports []string `json:"ports,omitempty"`
	// Volumes lists the paths of the volumes.
	Volumes []string `json:"volumes,omitempty"`
	// Labels holds the image's labels.
	Labels map[string]string `json:"labels,omitempty"`
}

// ImageLayer describes a layer of an image, or a file of an artifact.
type ImageLayer struct {
	// Digest is the digest of the layer.
	Digest string `json:"digest"`
	// Bytes is the stored size of the layer.
	Bytes int64 `json:"bytes"`
	// Description is the instruction that built the layer, or else its file name or media type.
	Description string `json:"description"`
	// Name is the name of the file in the layer, with its directories, if the artifact gives one.
	Name string `json:"name,omitempty"`
	// MediaType is the media type of the layer.
	MediaType string `json:"media_type,omitempty"`
}

// ImageAttachment describes an artifact that is attached to an image.
type ImageAttachment struct {
	// Kind is `Signature`, `Attestation`, `SBOM`, `Report` or `Other`.
	Kind string `json:"kind"`
	// Type is the name of a well-known format such as `SPDX`, or else the artifact type.
	Type string `json:"type"`
	// Digest is the digest of the attachment's manifest. It is empty if it would reveal an untagged index.
	Digest string `json:"digest"`
	// Platform is set if the artifact is attached to one platform of the image.
	Platform string `json:"platform,omitempty"`
	// Inherited is true if the artifact is attached to an index that lists the image.
	Inherited bool `json:"inherited,omitempty"`
}

var (
	// InspectImage describes a stored image. It doesn't count as a pull, and fetches nothing from an upstream.
	InspectImage = Call[InspectRequest, Image]{
		Path:  "/images/inspect",
		Right: MayPull,
		Repo:  InspectRequest.repo,
		Read:  true,
	}
)

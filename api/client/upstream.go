package client

import (
	"encoding/json"
	"strconv"
	"strings"
	"time"
)

// UpstreamSettings maps the names in UpstreamSettingNames to values, which have the same syntax as the flags of `pier
// upstream add`. Lists are separated by spaces, and "offline" and "also-public" are either "true" or empty.
type UpstreamSettings map[string]string

// UnmarshalJSON also accepts a number of bytes for "limit", and a boolean for "offline" and "also-public". It omits
// settings that are null.
func (s *UpstreamSettings) UnmarshalJSON(data []byte) error {
	var values map[string]json.RawMessage
	if err := json.Unmarshal(data, &values); err != nil || values == nil {
		return err
	}

	*s = make(UpstreamSettings, len(values))
	for name, value := range values {
		var text *string
		err := json.Unmarshal(value, &text)

		switch {
		case err != nil && (name == "limit" || name == "offline" || name == "also-public"):
			(*s)[name] = string(value)
		case err != nil:
			return err
		case text != nil:
			(*s)[name] = *text
		}
	}
	return nil
}

// UpstreamSettingNames lists the names of all upstream settings, in display order.
var UpstreamSettingNames = []string{
	"url", "as", "offline", "user", "ca", "allow", "also-public", "fresh", "delay", "timeout", "limit",
	"ahead", "tags", "platform", "every",
}

// UpstreamRequest adds or changes an upstream, which is a registry that Pier mirrors.
type UpstreamRequest struct {
	// Name is a host with an optional path, such as `docker.io` or `hq.lan/team`. It may begin with `http://` or
	// `https://`.
	Name string `json:"name"`
	// Settings maps flag names of `pier upstream add`, such as `limit`, to their values. Lists are separated by spaces,
	// `ca` holds PEM text, and `offline` and `also-public` are `true` or empty. An omitted setting keeps its value, and
	// an empty one is reset to its default. Without `allow`, only the repositories that the upstream shows to everyone
	// are mirrored. With it, only those that it covers are, unless `also-public` is set.
	Settings UpstreamSettings `json:"settings,omitempty"`
	// Password is the password for the `user` setting. It must be sent again whenever the user or the URL changes.
	// Responses never include it.
	Password string `json:"password,omitempty" api:"secret"`
}

// Preview returns the request as a step for PreviewUpstreamReaders, which needs no password.
func (r UpstreamRequest) Preview() UpstreamStep {
	r.Password = ""
	return UpstreamStep{UpstreamRequest: r}
}

func (r UpstreamRequest) target() string {
	words := []string{withoutCredentials(r.Name)}

	for _, name := range UpstreamSettingNames {
		value, ok := r.Settings[name]
		if !ok {
			continue
		}

		// A whole certificate is too long for the audit log.
		if name == "ca" && value != "" {
			value = "PEM"
		}

		// A tag pattern such as [a:@] would pass for credentials, and hide the patterns before it.
		if name != "tags" {
			value = withoutCredentials(value)
		}

		elements := strings.Fields(value)
		words = append(words, name+"="+strings.Join(elements, ","))
	}

	return summarize(strings.Join(words, " "), Setting{Name: "password", Field: &r.Password, Syntax: SecretText})
}

// withoutCredentials strips everything up to the host from text such as https://user:password@host. Pier rejects such
// URLs, but the rejected request must not leak its password into the audit log.
func withoutCredentials(text string) string {
	if credentials, rest, found := strings.CutLast(text, "@"); found && strings.Contains(credentials, ":") {
		return rest
	}
	return text
}

// PlanRequest describes an upstream change to preview without applying it.
type PlanRequest struct {
	UpstreamRequest
	// New previews adding the upstream, rather than changing an existing one.
	New bool `json:"new,omitempty"`
}

// UpstreamSteps is a series of changes to upstreams.
type UpstreamSteps struct {
	// Steps lists the changes in the order in which they would be made.
	Steps []UpstreamStep `json:"steps" api:"optional"`
}

// UpstreamStep adds an upstream, changes it if it exists, or removes it.
type UpstreamStep struct {
	UpstreamRequest
	// Remove removes the upstream. The settings and the password are then ignored.
	Remove bool `json:"remove,omitempty"`
}

// UpstreamRefusal says why a change to an upstream would be refused.
type UpstreamRefusal struct {
	// Name is the upstream's name in normalized form.
	Name string `json:"name"`
	// Reason is the error message.
	Reason string `json:"reason"`
}

// UpstreamName identifies an upstream.
type UpstreamName struct {
	// Name is the name of the upstream, such as `docker.io`.
	Name string `json:"name"`
}

func (r UpstreamName) target() string { return withoutCredentials(r.Name) }

// UpstreamRemoval selects an upstream to remove.
type UpstreamRemoval struct {
	// Name is the name of the upstream, such as `docker.io`.
	Name string `json:"name"`
	// Force removes the upstream even if some of its images haven't been fully mirrored.
	Force bool `json:"force,omitempty"`
}

func (r UpstreamRemoval) target() string {
	return summarize(withoutCredentials(r.Name), Setting{Name: "force", Field: &r.Force})
}

// Upstream describes a registry that Pier mirrors, as a pull-through cache or by scheduled sync. The traffic counters
// restart from zero when a node starts.
type Upstream struct {
	// Name is the upstream's host with an optional path, such as `docker.io`.
	Name string `json:"name"`
	// Settings maps flag names of `pier upstream add` to their current values.
	Settings UpstreamSettings `json:"settings"`
	// Repositories is the number of repositories that have been mirrored from the upstream.
	Repositories int `json:"repositories"`
	// Tags is the number of tags in the mirrored repositories.
	Tags int `json:"tags"`
	// Bytes is the total size of the mirrored repositories, in bytes.
	Bytes int64 `json:"bytes"`
	// Hits is the number of manifests and layers that were served without a download from the upstream.
	Hits int64 `json:"hits"`
	// Misses is the number of manifests and layers that had to be downloaded for a client.
	Misses int64 `json:"misses"`
	// HitBytes is the total size of the cache hits, in bytes.
	HitBytes int64 `json:"hit_bytes"`
	// FetchedBytes is the number of bytes downloaded from the upstream.
	FetchedBytes int64 `json:"fetched_bytes"`
	// Asked is the time of the last request to the upstream.
	Asked time.Time `json:"asked,omitzero"`
	// Failure explains why the upstream as a whole is failing. It is omitted if the upstream works.
	Failure string `json:"failure,omitempty"`
	// FailsSince is when the current series of failures began.
	FailsSince time.Time `json:"fails_since,omitzero"`
	// Failing lists up to 20 repositories whose latest request has failed, while the upstream as a whole works.
	Failing []FailingRepository `json:"failing,omitempty"`
	// MoreFailing is true if `failing` leaves out some repositories.
	MoreFailing bool `json:"more_failing,omitempty"`
	// RateLimit is the upstream's pull rate limit, if it reports one.
	RateLimit *RateLimit `json:"rate_limit,omitempty"`
	// Copying is the sync run that is in progress, if any.
	Copying *Pass `json:"copying,omitempty"`
	// LastPass is the most recent sync run that has ended.
	LastPass *Pass `json:"last_pass,omitempty"`
	// Due is true if a sync run has been requested and hasn't ended yet.
	Due bool `json:"due,omitempty"`
	// Waiting is the number of tag updates that the `delay` setting is holding back.
	Waiting int `json:"waiting"`
	// Moves lists the 1,000 oldest delayed tag updates. It is returned by `/upstream`, but not by `/upstreams`.
	Moves []WaitingMove `json:"moves,omitempty"`
	// Blocked lists the 1,000 images that were purged last. It is returned by `/upstream`, but not by `/upstreams`.
	Blocked []BlockedImage `json:"blocked,omitempty"`
	// MoreBlocked is the number of purged images that `blocked` leaves out.
	MoreBlocked int `json:"more_blocked,omitempty"`
}

// Offline reports whether the upstream is configured as offline. Pier never contacts such an upstream, and only maps
// its image names to local repositories.
func (u Upstream) Offline() bool { return u.Settings["offline"] != "" }

// CopiesAhead reports whether the upstream has a scheduled sync, which mirrors images before clients request them.
func (u Upstream) CopiesAhead() bool { return u.Settings["ahead"] != "" }

// HitRate returns the cache hit rate as a percentage, such as "93%". It returns an empty string before the first pull.
func (u Upstream) HitRate() string {
	if u.Hits+u.Misses == 0 {
		return ""
	}
	return strconv.FormatInt(100*u.Hits/(u.Hits+u.Misses), 10) + "%"
}

// FailingRepository is a mirrored repository for which the upstream has recently failed.
type FailingRepository struct {
	// Repository is the repository's name in this registry.
	Repository string `json:"repository"`
	// Reason explains why the latest request failed.
	Reason string `json:"reason"`
	// Until is when the backoff ends. The first pull after that time queries the upstream again.
	Until time.Time `json:"until"`
}

// RateLimit is the pull rate limit that an upstream last reported.
type RateLimit struct {
	// Remaining is the number of pulls that the upstream still allows.
	Remaining int `json:"remaining"`
	// Limit is the total number of pulls allowed per period. It is omitted if the upstream didn't report it.
	Limit int `json:"limit,omitempty"`
}

// Pass describes one sync run, which mirrors the repositories that an upstream's `ahead` setting selects.
type Pass struct {
	// Began is when the run started.
	Began time.Time `json:"began"`
	// Ended is when the run ended. It is omitted while the run is in progress.
	Ended time.Time `json:"ended,omitzero"`
	// Repositories is the number of repositories that the run covers.
	Repositories int `json:"repositories"`
	// Tags is the number of selected tags that the upstream has listed so far.
	Tags int `json:"tags"`
	// Done is the number of tags that have been processed, including unchanged and failed ones.
	Done int `json:"done"`
	// Changed is the number of tags that were added or moved in this registry.
	Changed int `json:"changed"`
	// Failed is the number of tags that couldn't be mirrored.
	Failed int `json:"failed"`
	// Bytes is the total size of the downloaded layers, in bytes.
	Bytes int64 `json:"bytes"`
	// Failures lists up to 100 of the images that couldn't be mirrored.
	Failures []PassFailure `json:"failures,omitempty"`
	// Notes lists up to 100 omissions that aren't failures, such as images for other platforms.
	Notes []PassNote `json:"notes,omitempty"`
	// MoreNotes is the number of notes that aren't listed.
	MoreNotes int `json:"more_notes,omitempty"`
	// Collisions lists up to 100 repositories that were skipped because a locally pushed repository has the same name.
	Collisions []string `json:"collisions,omitempty"`
	// Error explains why the run ended early, if it did.
	Error string `json:"error,omitempty"`
}

// Complete reports whether the sync run had no error, no failed tag, and no repository that it skipped because of a
// name collision. It doesn't check that the run has ended.
func (p Pass) Complete() bool { return p.Error == "" && p.Failed == 0 && len(p.Collisions) == 0 }

// Remaining estimates the time left in the sync run from its average time per tag. It returns 0 until the first tag has
// been processed.
func (p Pass) Remaining(now time.Time) time.Duration {
	if p.Done == 0 {
		return 0
	}

	perTag := now.Sub(p.Began) / time.Duration(p.Done)
	return max(perTag*time.Duration(p.Tags-p.Done), 0)
}

// PassFailure describes an image that a sync run couldn't mirror.
type PassFailure struct {
	// Image is the name of the image.
	Image string `json:"image"`
	// Reason is the error message.
	Reason string `json:"reason"`
}

// PassNote describes content that a sync run has left out on purpose, or that the upstream doesn't reveal.
type PassNote struct {
	// Image is the name of the repository or image.
	Image string `json:"image"`
	// Text says what was left out, and why.
	Text string `json:"text"`
}

// WaitingMove is a delayed tag update: the tag has moved at the upstream, but the `delay` setting keeps it on its old
// image in this registry.
type WaitingMove struct {
	// Repository is the local name of the mirrored repository.
	Repository string `json:"repository"`
	// Tag is the name of the tag.
	Tag string `json:"tag"`
	// Digest identifies the new image that the tag points at in the upstream.
	Digest string `json:"digest"`
	// Since is when Pier first saw the new image.
	Since time.Time `json:"since"`
	// Until is when the delay ends. The first pull after this time moves the tag.
	Until time.Time `json:"until"`
}

// MoveRequest selects a delayed tag update to accept.
type MoveRequest struct {
	// Repository is the local name of the mirrored repository.
	Repository string `json:"repository"`
	// Tag is the name of the tag.
	Tag string `json:"tag"`
	// Digest is an optional precondition: the update is accepted only if its new image has this digest.
	Digest string `json:"digest,omitempty" api:"nonempty"`
}

func (r MoveRequest) target() string {
	return summarize(r.Repository+":"+r.Tag, Setting{Name: "digest", Field: &r.Digest})
}

// BlockedImage is an image that was purged from a mirrored repository, and that Pier doesn't fetch again.
type BlockedImage struct {
	// Repository is the local name of the mirrored repository.
	Repository string `json:"repository"`
	// Digest identifies the image. In a request, it may be shortened.
	Digest string `json:"digest"`
	// Purged is when the image was purged.
	Purged time.Time `json:"purged,omitzero" api:"output"`
	// By is the user who purged the image.
	By string `json:"by,omitempty" api:"output"`
}

func (b BlockedImage) target() string { return b.Repository + "@" + b.Digest }

// UpstreamChange is the result of adding or changing an upstream.
type UpstreamChange struct {
	// Name is the upstream's name in normalized form.
	Name string `json:"name"`
	// Settings maps flag names of `pier upstream add` to their values after the change.
	Settings UpstreamSettings `json:"settings"`
	// Registry is the URL at which clients reach this registry, as far as the node knows.
	Registry string `json:"registry,omitempty"`
	// Failure explains why the connection test that follows each change failed. A failed test doesn't undo the change.
	Failure string `json:"failure,omitempty"`
	// Collisions lists up to 100 locally pushed repositories whose names the upstream covers. Mirroring never modifies
	// them.
	Collisions []string `json:"collisions,omitempty"`
	// Excluded lists up to 100 mirrored repositories that the settings don't allow. They can't be pulled.
	Excluded []string `json:"excluded,omitempty"`
	// RequiresSignatures is true if a policy requires signatures for images of the upstream. Clients that use Pier as a
	// mirror can bypass that policy by falling back to the upstream.
	RequiresSignatures bool `json:"requires_signatures,omitempty"`
	// Plan shows what a sync run would download. Only `/upstream/plan` returns it, and only if the `ahead` setting is
	// used.
	Plan *Pass `json:"plan,omitempty"`
}

// UpstreamTest reports whether an upstream is reachable and accepts the configured credentials.
type UpstreamTest struct {
	// Failure explains why the test failed. It is omitted on success.
	Failure string `json:"failure,omitempty"`
	// Milliseconds is how long a successful test took, in milliseconds. It is -1 after a failure.
	Milliseconds int64 `json:"milliseconds"`
}

var (
	// ListUpstreams returns all upstreams, sorted by name.
	ListUpstreams = Call[None, []Upstream]{Path: "/upstreams", Right: AdminUnlessOpen, Read: true}

	// GetUpstream returns one upstream, including its delayed tag updates.
	GetUpstream = Call[NameRequest, Upstream]{Path: "/upstream", Right: AdminUnlessOpen, Read: true}

	// AddUpstream adds a registry for Pier to mirror, and tests the connection to it.
	AddUpstream = Call[UpstreamRequest, UpstreamChange]{Path: "/upstream/add", Target: UpstreamRequest.target}

	// SetUpstream changes an upstream's settings, and tests the connection to it.
	SetUpstream = Call[UpstreamRequest, UpstreamChange]{Path: "/upstream/set", Target: UpstreamRequest.target}

	// PlanUpstream previews adding or changing an upstream, without changing anything. It reads every manifest that a
	// sync run would mirror, which can take minutes.
	PlanUpstream = Call[PlanRequest, UpstreamChange]{
		Path: "/upstream/plan", Stability: Internal, Target: PlanRequest.target, Audit: AuditLocally,
	}

	// CheckUpstreams validates a series of changes without making them, and lists those that would be refused.
	CheckUpstreams = Call[UpstreamSteps, []UpstreamRefusal]{
		Path: "/upstream/check", Stability: Internal, Audit: AuditLocally,
	}

	// TestUpstream tests the connection to an upstream from the node that receives the call.
	TestUpstream = Call[UpstreamName, UpstreamTest]{
		Path: "/upstream/test", Target: UpstreamName.target, Audit: AuditLocally,
	}

	// SyncUpstream requests a sync run, and returns without waiting for it. The upstream's `due` field is true until
	// the run has ended.
	SyncUpstream = Call[UpstreamName, None]{Path: "/upstream/sync", Target: UpstreamName.target}

	// AcceptMove applies a delayed tag update immediately.
	AcceptMove = Call[MoveRequest, WaitingMove]{Path: "/upstream/accept", Target: MoveRequest.target}

	// UnblockImage lets Pier fetch a purged image from its upstream again.
	UnblockImage = Call[BlockedImage, BlockedImage]{Path: "/upstream/unblock", Target: BlockedImage.target}

	// RemoveUpstream removes an upstream, and turns its mirrored repositories into ordinary ones. Unless `force` is
	// set, the call fails if a mirrored tag lacks layers, if a scheduled sync is pending, or if the last scheduled sync
	// was incomplete.
	RemoveUpstream = Call[UpstreamRemoval, None]{
		Path: "/upstream/remove", Revokes: true, Target: UpstreamRemoval.target,
	}
)

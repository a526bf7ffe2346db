package client

import (
	"strconv"
	"strings"
	"time"
)

// UpstreamSettings are the settings of an upstream as text, by the names in UpstreamSettingNames. They have the values
// that the flags of `pier upstream add` take. Spaces separate the elements of a list, and offline is "true" or empty.
type UpstreamSettings map[string]string

// UpstreamSettingNames are the names of all settings, in the order in which they are shown.
var UpstreamSettingNames = []string{
	"url", "as", "offline", "user", "ca", "allow", "fresh", "delay", "timeout", "limit",
	"ahead", "tags", "platform", "every",
}

// UpstreamRequest adds or changes an upstream. A setting that it doesn't name stays, and an empty one gets its default.
type UpstreamRequest struct {
	// Name is a host with an optional path, such as docker.io or hq.lan/team. It may begin with http:// or https://.
	Name     string           `json:"name"`
	Settings UpstreamSettings `json:"settings,omitempty"`
	// Password belongs to the setting user. A new user or URL needs it again. No answer has it.
	Password string `json:"password,omitempty"`
}

func (r UpstreamRequest) target() string {
	words := []string{withoutLogin(r.Name)}
	for _, name := range UpstreamSettingNames {
		value, ok := r.Settings[name]
		if name == "ca" && value != "" {
			value = "PEM"
		}
		if ok {
			words = append(words, name+"="+strings.Join(strings.Fields(withoutLogin(value)), ","))
		}
	}
	return strings.Join(words, " ")
}

// withoutLogin hides the password in a text such as https://user:password@host, which Pier refuses.
func withoutLogin(text string) string {
	if at := strings.LastIndexByte(text, '@'); at >= 0 && strings.Contains(text[:at], ":") {
		return text[at+1:]
	}
	return text
}

// PlanRequest asks what AddUpstream would do if New is set, and else what SetUpstream would do.
type PlanRequest struct {
	UpstreamRequest
	New bool `json:"new,omitempty"`
}

func (r PlanRequest) target() string { return r.UpstreamRequest.target() }

// UpstreamName names an upstream. Force removes it although images are missing.
type UpstreamName struct {
	Name  string `json:"name"`
	Force bool   `json:"force,omitempty"`
}

func (r UpstreamName) target() string {
	if r.Force {
		return withoutLogin(r.Name) + " force"
	}
	return withoutLogin(r.Name)
}

// Upstream describes a registry that repositories are copied from.
type Upstream struct {
	Name     string           `json:"name"`
	Settings UpstreamSettings `json:"settings"`
	// Repositories, Tags and Bytes count what is here.
	Repositories int   `json:"repositories"`
	Tags         int   `json:"tags"`
	Bytes        int64 `json:"bytes"`
	// Hits counts the manifests and layers that clients got without a download, and Misses the others. These four
	// figures begin at zero when a node starts.
	Hits         int64 `json:"hits"`
	Misses       int64 `json:"misses"`
	HitBytes     int64 `json:"hit_bytes"`
	FetchedBytes int64 `json:"fetched_bytes"`
	// Asked is the time of the last request to the upstream. If that failed, Failure says why.
	Asked      time.Time  `json:"asked,omitzero"`
	Failure    string     `json:"failure,omitempty"`
	FailsSince time.Time  `json:"fails_since,omitzero"`
	RateLimit  *RateLimit `json:"rate_limit,omitempty"`
	// Copying is the pass that is under way, and LastPass the last one that has ended. Due says that a pass was asked
	// for and has not ended.
	Copying  *Pass `json:"copying,omitempty"`
	LastPass *Pass `json:"last_pass,omitempty"`
	Due      bool  `json:"due,omitempty"`
	// Waiting counts the waiting moves. Moves has the oldest 1,000; only GetUpstream fills it.
	Waiting int           `json:"waiting"`
	Moves   []WaitingMove `json:"moves,omitempty"`
}

// Offline reports whether the upstream only maps names.
func (u Upstream) Offline() bool { return u.Settings["offline"] != "" }

// CopiesAhead reports whether the upstream copies repositories before clients ask for them.
func (u Upstream) CopiesAhead() bool { return u.Settings["ahead"] != "" }

// HitRate returns the share of hits, such as "93%", or "" before the first pull.
func (u Upstream) HitRate() string {
	if u.Hits+u.Misses == 0 {
		return ""
	}
	return strconv.FormatInt(100*u.Hits/(u.Hits+u.Misses), 10) + "%"
}

// RateLimit is what an upstream last said about its limit for pulls. Limit is 0 if it named none.
type RateLimit struct {
	Remaining int `json:"remaining"`
	Limit     int `json:"limit,omitempty"`
}

// Pass is one run over the repositories that an upstream copies ahead.
type Pass struct {
	Began        time.Time `json:"began"`
	Ended        time.Time `json:"ended,omitzero"`
	Repositories int       `json:"repositories"`
	// Tags counts the tags that the upstream has listed so far, and Done those that were looked at. Of those, Changed
	// were set here, and Failed could not be copied.
	Tags    int   `json:"tags"`
	Done    int   `json:"done"`
	Changed int   `json:"changed"`
	Failed  int   `json:"failed"`
	Bytes   int64 `json:"bytes"` // of the downloaded layers
	// Failures has at most 100 of the failed images. Collisions has at most 100 repositories that were left out because
	// they were pushed here.
	Failures   []PassFailure `json:"failures,omitempty"`
	Collisions []string      `json:"collisions,omitempty"`
	Error      string        `json:"error,omitempty"` // why the pass ended early
}

// Complete reports whether the pass copied all that it should.
func (p Pass) Complete() bool { return p.Error == "" && p.Failed == 0 }

// Remaining estimates how long the pass will still take, or returns 0 if it can't.
func (p Pass) Remaining(now time.Time) time.Duration {
	if p.Done == 0 {
		return 0
	}
	return max(now.Sub(p.Began)/time.Duration(p.Done)*time.Duration(p.Tags-p.Done), 0)
}

// PassFailure names an image that could not be copied.
type PassFailure struct {
	Image  string `json:"image"`
	Reason string `json:"reason"`
}

// WaitingMove is a tag that points at Digest at its upstream. It keeps its old image here until the first pull after
// Until.
type WaitingMove struct {
	Repository string    `json:"repository"`
	Tag        string    `json:"tag"`
	Digest     string    `json:"digest"`
	Since      time.Time `json:"since"`
	Until      time.Time `json:"until"`
}

// MoveRequest names a tag that has a waiting move. If Digest is set, the move must lead to that image.
type MoveRequest struct {
	Repository string `json:"repository"`
	Tag        string `json:"tag"`
	Digest     string `json:"digest,omitempty"`
}

func (r MoveRequest) target() string { return r.Repository + ":" + r.Tag }

// UpstreamChange is the result of adding or changing an upstream.
type UpstreamChange struct {
	Name     string           `json:"name"`
	Settings UpstreamSettings `json:"settings"`
	// Registry is the URL at which clients reach this registry, as far as the node knows.
	Registry string `json:"registry,omitempty"`
	// Failure says why the upstream failed the test that follows each change. The change is made anyway.
	Failure string `json:"failure,omitempty"`
	// Collisions has at most 100 repositories that the upstream covers, but never changes because they were pushed here.
	Collisions []string `json:"collisions,omitempty"`
	// Plan is what a pass would copy. Only PlanUpstream fills it, for an upstream that copies ahead.
	Plan *Pass `json:"plan,omitempty"`
}

// UpstreamTest says whether an upstream answers and accepts its login.
type UpstreamTest struct {
	Failure      string `json:"failure,omitempty"`
	Milliseconds int64  `json:"milliseconds"`
}

var (
	// ListUpstreams lists the upstreams by name.
	ListUpstreams = Call[None, []Upstream]{Path: "/upstreams", Right: AdminUnlessOpen, Read: true}
	// GetUpstream describes one upstream, with its waiting moves.
	GetUpstream = Call[NameRequest, Upstream]{Path: "/upstream", Right: AdminUnlessOpen, Read: true}
	// AddUpstream adds an upstream.
	AddUpstream = Call[UpstreamRequest, UpstreamChange]{Path: "/upstream/add", Target: UpstreamRequest.target}
	// SetUpstream changes an upstream.
	SetUpstream = Call[UpstreamRequest, UpstreamChange]{Path: "/upstream/set", Target: UpstreamRequest.target}
	// PlanUpstream returns what a change would do, and changes nothing. It reads all manifests that the upstream
	// would copy ahead, which can take minutes.
	PlanUpstream = Call[PlanRequest, UpstreamChange]{Path: "/upstream/plan", Target: PlanRequest.target}
	// TestUpstream asks an upstream from the called node.
	TestUpstream = Call[UpstreamName, UpstreamTest]{Path: "/upstream/test", Target: UpstreamName.target}
	// SyncUpstream asks for a pass, and doesn't wait for it. Upstream.Due is true until the pass has ended.
	SyncUpstream = Call[UpstreamName, None]{Path: "/upstream/sync", Target: UpstreamName.target}
	// AcceptMove ends the wait of a tag, and moves it.
	AcceptMove = Call[MoveRequest, WaitingMove]{Path: "/upstream/accept", Target: MoveRequest.target}
	// RemoveUpstream removes an upstream. Its copies become ordinary repositories. Without Force, an upstream that copies
	// ahead is removed only if no pass is due and the last one was complete.
	RemoveUpstream = Call[UpstreamName, None]{Path: "/upstream/remove", Target: UpstreamName.target}
)

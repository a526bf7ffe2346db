package html

import (
	"net/url"
	"slices"
	"strings"
	"time"

	"pier/api/client"
)

// Frame holds the data for the header, banners and footer that surround the content of every page.
type Frame struct {
	// Host is the host and port at which clients reach the registry.
	Host string
	// Node is the name of the node that serves the page.
	Node    string
	Version string

	// User is the visitor's name. It is empty for anonymous visitors.
	User string
	// External reports whether the visitor has logged in through an identity provider.
	External bool
	// Closed reports whether access control is on, which means that visitors can log in.
	Closed bool
	// Admin reports whether the visitor may see the administration pages.
	Admin bool
	// Monitor reports whether the visitor may see the Cluster page.
	Monitor bool
	// Owner reports whether the visitor owns a namespace.
	Owner bool
	// MayPull and MayPush report whether the visitor has been granted that permission on any repository.
	MayPull, MayPush bool
	// Account reports whether the visitor has an Account page.
	Account bool

	// Stale reports that the node can't reach a quorum, so the content may be out of date.
	Stale bool
	// Problem is shown as a warning banner unless it is empty.
	Problem Problem
	// Notice reports the result of the form that the visitor has just submitted.
	Notice Notice
	// Advice lists what that form's change leaves to do.
	Advice []string
	// Refusal is set if the page is shown again because one of its forms was refused.
	Refusal *Refusal
	// Entered holds the values of a posted form, without secrets, for the pages that appear instead of that form.
	Entered url.Values

	// Path is the local URL to which the visitor returns after logging in or submitting a form.
	Path string
	// Query is the text in the search box.
	Query string

	Ownership
	Preferences
}

// Body is the content of a page. Each page has its own type that implements Body.
type Body interface {
	// page returns the name of the page's template. It is empty for files, such as CSV, which need no template.
	page() string
}

// Kind is the kind of content that a tag points at. It is also the name of the icon for that content.
type Kind string

// These are the kinds of content that pages distinguish.
const (
	KindImage Kind = "image"
	KindChart Kind = "chart"
	KindFile  Kind = "file" // any artifact that is neither a container image nor a Helm chart
)

// Tag describes a tag and the image that it points at.
type Tag struct {
	Repository string
	Name       string
	Kind       Kind
	// Aliases lists the other tags that point at the same image.
	Aliases []string
	// Immutable lists those of the tags that a policy protects.
	Immutable []string
	// InUse reports whether an in-use list has the image.
	InUse bool

	Digest    string
	Platforms []string
	// Attached lists the kinds of artifacts that are attached to the image, such as signatures and SBOMs.
	Attached []string
	Signed   Signed
	Bytes    int64

	// Pushed is when the tag was last pushed, which may have been to the registry that it was imported from. By is the
	// user who last changed the tag.
	Pushed time.Time
	By     string

	// Pulled is when the image was last pulled. It is zero if it never was.
	Pulled time.Time

	// Reports is nil if the page doesn't show reports for this image.
	Reports *Reports
	// IsBuildCache is set for a cache of BuildKit, for which pages offer no pull command.
	IsBuildCache bool
	// ORASPullsAll is set for an artifact if `oras pull` downloads all of its files.
	ORASPullsAll bool
}

// First is the welcome page for visitors who can't see any repository. It leads to the Connect page.
type First struct {
	// CanPush reports whether Pier found a repository name that the visitor may push to.
	CanPush bool
}

// Move is one change in the history of a tag.
type Move struct {
	// Digest identifies the image that the tag was pointed at. It is empty if the tag was deleted.
	Digest string
	// Tag is another tag that currently points at that image, if there is one.
	Tag  string
	Time time.Time
	By   string
	// CanReturn makes the page offer a "Roll back" button for this entry.
	CanReturn bool
}

// History lists the most recent changes of a tag, newest first.
type History struct {
	Repository, Tag string
	Moves           []Move
	// More reports that there are older changes, and Next is the URL of a page that lists more, if there is one.
	More bool
	Next string
}

// Tags is the page that shows a repository and lists its tags.
type Tags struct {
	Name        string
	Description string
	// Tab is "untagged", "readme", "edit", "history", "access", "settings", or empty for the list of tags.
	Tab string
	// Count is the number of tags that the list can show, and AttachmentTags is the number of those that it leaves out,
	// such as sha256-….sig.
	Count, AttachmentTags uint64
	// CountIncludesAttachments reports that there are too many attachment tags to count them separately.
	CountIncludesAttachments bool

	Bytes  int64
	Pulled time.Time

	// Filter is the text by which the visitor has filtered the tags.
	Filter string
	// Sort is the order of the tags: "version", "name", "size", or empty for newest first.
	Sort string
	Tags []Tag
	// Suggested is the tag in the main pull command. It is nil if there is nothing to pull.
	Suggested *Tag
	// Next is the URL of the next page of tags. It is empty on the last page.
	Next string
	// More reports that a filtered or sorted list may be truncated.
	More bool

	// Untagged is a page of the untagged images. It is set on their own tab, and in place of an empty list of tags.
	Untagged client.UntaggedPage

	// Space is set on the Settings tab, if the visitor may push. It is too costly for the other tabs.
	Space *Space

	// Texts holds the stored description and README.
	Texts client.RepositoryTexts

	Visibility Visibility
	// Grants lists the grants that apply to the repository, as far as the visitor manages them.
	Grants    []client.Grant
	Rollbacks []Rollback
	// Histories has the history of the tag that Filter names, or else those of the recently moved tags.
	Histories []*History
	// Trash lists recently deleted tags that the visitor may restore.
	Trash []client.Deleted
	// HasLargeTrash reports that Trash is empty because there are too many deleted tags to find the recent ones.
	HasLargeTrash bool

	Policy Policy
	// MayManage reports whether the visitor may edit the repository's policy and read its activity.
	MayManage bool
	// Origin is nil unless the repository is mirrored from an upstream.
	Origin *Origin

	// HasBelow reports whether other repositories are nested under this one's name.
	HasBelow bool
	// MayPush lets the visitor see the history, MayChange edit the texts, and MayTag add tags.
	MayPush, MayChange, MayTag bool
	// MayDelete reports whether the visitor may delete tags, and rename or delete the repository.
	MayDelete bool
}

// Confirmation is the page that asks before deleting some tags or images, before purging one image, and before a risky
// rename or deletion of a repository.
type Confirmation struct {
	Repository string
	Purge      bool
	Images     []Selected
	Preview    client.Preview
	// WholeImage is set for the deletion of untagged images by their digests.
	WholeImage bool
	// WholeRepository is set for the deletion of the repository.
	WholeRepository bool
	// NewName is set for a rename, and Rules then says how the repository's rules would change.
	NewName string
	Rules   client.RuleChange
	// Restore is set if the repository comes back from the trash, as NewName.
	Restore bool
	// Back is the URL to which the visitor returns after confirming or canceling.
	Back string
	// Form is the ID of the form that has led to the question, if any. A refusal is shown in that form.
	Form string
}

// Readers says who would gain access.
func (c Confirmation) Readers() Notice { return ReadersNotice(c.Rules.NewReaders) }

// Earlier says which earlier images a purge would leave.
func (c Confirmation) Earlier() Notice { return EarlierNotice(c.Preview.Earlier) }

// HasRiskyRules reports whether the policies of the new name could delete or block images.
func (c Confirmation) HasRiskyRules() bool {
	return c.Rules.MayDelete() || c.Rules.MayBlock() || c.Rules.UntaggedLimit != ""
}

// Selected is an image that the visitor has selected for deletion, with all of its tags.
type Selected struct {
	Digest string
	Tags   []string
}

// Count returns the total number of tags on the selected images.
func (c Confirmation) Count() int {
	count := 0
	for _, image := range c.Images {
		count += len(image.Tags)
	}
	return count
}

// Raw is a Body that consists of JSON, such as a manifest. It is sent to the browser unchanged, without a template.
type Raw []byte

// Layer is one step in the build history of an image.
type Layer struct {
	Command string
	// Digest is empty if the step didn't add any files.
	Digest string
	Bytes  int64
	// Known reports whether the previous image has this layer too.
	Known bool
}

// Previous is the result of comparing an image with its predecessor: the image that it replaced under one of its tags.
type Previous struct {
	// Reference names the predecessor, as ":TAG" or "@DIGEST".
	Reference string
	// Same is the size in bytes of the layers that both images share, and New is the size of the layers that only the
	// newer image has.
	Same, New int64
}

// Attachment is an artifact that refers to an image, such as a signature or an SBOM.
type Attachment struct{ Kind, Type, Digest string }

// Fact is a name-value pair in a list of details, such as a label or an environment variable.
type Fact struct{ Name, Value string }

// Image is the page that shows a single image or artifact.
type Image struct {
	Tag
	// Reference is the name by which the visitor requested the image: ":TAG" or "@DIGEST".
	Reference string
	// Type is the artifact type or media type. It is set only for content that has no platform.
	Type string
	// Subject is the reference of the image that this manifest is attached to, if any.
	Subject string
	// Untagged says what keeps an image without a tag. It is empty unless the visitor may push.
	Untagged client.Outlook
	// Artifact is nil for container images, which have Layers instead.
	Artifact *Artifact
	// NoPlatform is set for an index if none of its platforms is in the repository.
	NoPlatform bool

	// Platform is the selected platform of the image. The other fields in this group describe only that platform.
	Platform      string
	Bytes         int64
	Layers        []Layer
	Configuration []Fact
	Variables     []Fact
	Labels        []Fact
	Annotations   []Fact
	Created       time.Time

	Attachments []Attachment
	// More reports that the image has more attachments than the page lists.
	More bool

	// Previous is nil if there is no earlier image to compare the layers with.
	Previous *Previous
	History  *History

	// Deletion says whether the tag is in use or immutable, if the visitor may delete it.
	Deletion client.Preview

	// MayTag lets the visitor give the image another tag.
	MayTag bool
	// MayDelete lets the visitor delete the tag, and MayPurge lets the visitor remove the image permanently.
	MayDelete bool
	MayPurge  bool
}

// Node is a member of the cluster, as the Cluster page shows it.
type Node struct{ client.NodeStatus }

// Condition sums up the node's status in one label, such as "up", "draining" or "down". If several labels apply,
// Condition returns the most serious.
func (n Node) Condition() string {
	switch {
	case n.State == "left":
		return "left"
	case !n.Runs():
		return "down"
	case n.DiskFault != "":
		return "fault"
	case n.DiskFull:
		return "full"
	case n.NotVoting != "":
		return "not voting"
	case n.Draining:
		return "draining"
	case n.BlobsMissing > 0:
		return "behind"
	}
	return "up"
}

// Runs reports whether the node is responding.
func (n Node) Runs() bool { return n.State == "alive" }

// HasStatistics reports whether the node's blobs and free space are known.
func (n Node) HasStatistics() bool { return n.Runs() && n.Blobs != client.NotComputed }

// Problem describes what is wrong with the cluster, for the warning banner. For visitors who may not see the Cluster
// page, only NoPushes is set.
type Problem struct {
	// NoPushes reports that the cluster can't accept pushes.
	NoPushes bool
	// LacksLayers reports that all replicas of some layers may be on nodes that are down.
	LacksLayers     bool
	UnderReplicated bool

	// Down names the nodes that don't respond.
	Down []string
	// Unwritable names the nodes whose disks are full or faulty.
	Unwritable []string
	// NotVoting names the nodes that are running but currently can't vote.
	NotVoting []string
}

// HasNodes reports whether any node is listed as down, unwritable or not voting.
func (p Problem) HasNodes() bool {
	return len(p.Down) > 0 || len(p.Unwritable) > 0 || len(p.NotVoting) > 0
}

// Cluster is the page that shows the health of the cluster and its nodes.
type Cluster struct {
	client.Status
	// Self is the ID of the node that serves the page.
	Self string
	Day  *Day
	// Bucket has an empty Mode if the registry has none.
	Bucket client.Bucket

	// MayChange makes the page show the replication settings. Like Invites, it is set only for administrators.
	MayChange bool
	Invites   []client.OpenInvite

	// MayCheck reports that the visitor may run the checks of `pier doctor`. Checked reports that the checks have run.
	// Findings holds the warnings and problems, and Passed counts the checks that passed.
	MayCheck bool
	Checked  bool
	Findings []client.Finding
	Passed   int
}

// Members returns the nodes of the cluster, wrapped in the Node type, whose methods the templates call.
func (c Cluster) Members() []Node {
	members := make([]Node, len(c.Nodes))
	for i, status := range c.Nodes {
		members[i] = Node{status}
	}
	return members
}

// Login is the page with the login form.
type Login struct {
	// Failure is an error message to show with the form, if any.
	Failure string
	// Public reports whether anonymous visitors can see anything without logging in.
	Public bool
	// Encrypted reports whether the visitor is connected over HTTPS.
	Encrypted bool
	// Providers names the OpenID Connect providers that visitors can log in with.
	Providers []string
}

// Failure is the error page.
type Failure struct {
	// Missing makes the page say "Image not found" instead of showing Message.
	Missing bool
	// Change reports that the failed request was a form submission.
	Change  bool
	Message string
	// Request is the request ID, which an operator can search for in the logs.
	Request string
}

func (First) page() string        { return "first" }
func (Tags) page() string         { return "tags" }
func (Image) page() string        { return "image" }
func (Confirmation) page() string { return "confirmation" }
func (Raw) page() string          { return "" }
func (Cluster) page() string      { return "cluster" }
func (Login) page() string        { return "login" }
func (Failure) page() string      { return "failure" }

// Up returns the number of nodes that are responding.
func (c Cluster) Up() int {
	count := 0
	for _, node := range c.Members() {
		if node.Runs() {
			count++
		}
	}
	return count
}

// HasFault reports whether any running node has a disk fault or a stalled log that prevents writes.
func (c Cluster) HasFault() bool {
	return slices.ContainsFunc(c.Members(), func(n Node) bool { return n.Condition() == "fault" || n.LogStalled })
}

// HasFailingWork reports whether some work keeps failing, so that the page can't promise that pulls and pushes work.
func (c Cluster) HasFailingWork() bool {
	return slices.ContainsFunc(c.Status.Findings, client.Finding.IsFailingWork)
}

// Width returns the width of the cluster diagram, in SVG units.
func (c Cluster) Width() int { return nodeWidth * len(c.Nodes) }

// reservedPaths lists the URL paths that belong to the APIs. If a repository's name collides with one of them, its
// pages are served under /-/r/ instead.
var reservedPaths = []string{"v2", "api/v1", "token", "metrics", "healthz", "readyz"}

// IsTaken reports whether a repository's name collides with the path of an API.
func IsTaken(repository string) bool {
	// Clients that use Pier as a registry mirror request paths such as /docker.io/v2/.
	host, rest, _ := strings.Cut(repository, "/")
	if strings.Contains(host, ".") && strings.HasPrefix(rest+"/", "v2/") {
		return true
	}

	return slices.ContainsFunc(reservedPaths, func(name string) bool {
		return repository == name || strings.HasPrefix(repository, name+"/")
	})
}

// Path returns the URL path of an image's page if reference is ":TAG" or "@DIGEST", or of the repository's page if
// reference is empty.
func Path(repository, reference string) string {
	if IsTaken(repository) {
		return "/-/r/" + repository + reference
	}
	return "/" + repository + reference
}

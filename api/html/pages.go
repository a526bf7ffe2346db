package html

import (
	"slices"
	"strings"
	"time"

	"pier/api/client"
)

// Frame is what every page shows around its content.
type Frame struct {
	Host    string // host and port at which clients reach the registry
	Node    string // the node that answers
	Version string
	// User is empty for anonymous visitors. Closed says that access control is on, so that visitors can log in.
	User   string
	Closed bool
	// Admin says that the visitor may see the pages about the cluster.
	Admin bool
	// Monitor says that the visitor may see the page Cluster, and Account that it has the page Account.
	Monitor, Account bool
	// Stale says that there is no majority, so that the content may be old.
	Stale bool
	// Problem is what is wrong with the cluster, and Notice what the last form did.
	Problem Problem
	Notice  Notice
	// Path is the local address to which a login or a form returns.
	Path  string
	Query string
	Preferences
}

// Body is the content of a page.
type Body interface{ page() string }

// Kind is what a tag points at. Its icon has the same name.
type Kind string

const (
	KindImage Kind = "image"
	KindChart Kind = "chart"
	KindFile  Kind = "file" // all other content
)

// Tag is a tag with its image.
type Tag struct {
	Repository string
	Name       string
	Kind       Kind
	Aliases    []string // other tags of the image
	Digest     string
	Platforms  []string
	Attached   []string // kinds of what is attached to the image, such as signature
	Signed     Signed
	Bytes      int64
	Moved      time.Time
	By         string
	Reports    *Reports // nil if the page shows none
}

// Repository is a line of Repositories. Newest is the newest tag, or nil if there are no tags.
type Repository struct {
	Name   string
	Tags   uint64
	Bytes  int64
	Pushed time.Time
	Newest *Tag
}

// Repositories lists repositories, all or those that a search found. First and Last are the positions of the first and
// the last one on this page, counted from 1.
type Repositories struct {
	Prefix         string // such as team/, if the page lists what is below a name
	Total, Tags    int
	Bytes          int64
	First, Last    int
	Previous, Next string // addresses of other pages, or empty
	Repositories   []Repository
	Found          []Tag // tags that the search found
	More           bool  // there may be more tags than Found has
}

// First is the page for visitors who see no repository. Repository is one that they may push to, or empty. CA says that
// clients must trust the registry's own certificate authority.
type First struct {
	Repository string
	CA         bool
}

// Move is a change of a tag. Tag is another tag that the image has now, or empty. Without a digest the tag was deleted.
// CanReturn shows the button "Roll back".
type Move struct {
	Tag, Digest string
	Time        time.Time
	By          string
	CanReturn   bool
}

// History has the last moves of a tag, the newest first.
type History struct {
	Repository, Tag string
	Moves           []Move
}

// Tags is the page of a repository.
type Tags struct {
	Name    string
	Count   uint64
	Bytes   int64
	Pulled  time.Time
	Filter  string
	Tags    []Tag
	Next    string
	More    bool // more tags than Tags has may match the filter
	History *History
	Trash   []client.Deleted // that the visitor may restore
	Policy  Policy
	Origin  *Origin // nil unless the repository is a copy
	// Sort is the order of the tags: version, name, size, or empty for the newest first.
	Sort        string
	Description string
	HasBelow    bool // other repositories have names below this one
	MayDelete   bool // the visitor may delete tags, and rename or delete the repository
}

// Confirmation asks before a form deletes the tags of some images, or purges one image.
type Confirmation struct {
	Repository string
	Purge      bool
	Images     []Selected
	Back       string // the address of the page that follows
}

// Selected is an image with its tags.
type Selected struct {
	Digest string
	Tags   []string
}

// Count returns the number of tags.
func (c Confirmation) Count() (n int) {
	for _, image := range c.Images {
		n += len(image.Tags)
	}
	return n
}

// Raw is a JSON document, such as a manifest. It is sent unchanged.
type Raw []byte

// Layer is a step of an image's history. A step without a digest added no files. Known says that the previous image has
// the layer too.
type Layer struct {
	Command, Digest string
	Bytes           int64
	Known           bool
}

// Previous is the image that one of this image's tags pointed at before. Same is the size of the shared layers, and New
// that of this image's other layers.
type Previous struct {
	Reference string
	Same, New int64
}

// Attachment is a manifest that refers to an image.
type Attachment struct{ Kind, Type, Digest string }

// Fact is a name with its value.
type Fact struct{ Name, Value string }

// Image is the page of an image. Platform is the platform that Layers and Configuration describe.
type Image struct {
	Tag
	Reference     string // what the visitor asked for: a tag or a digest
	Type          string // media type, for content that has no platform
	Platform      string
	Bytes         int64     // size of the image for Platform
	Subject       string    // the reference of the image that this manifest is attached to, or empty
	Artifact      *Artifact // nil for an image, which has Layers
	Layers        []Layer
	Configuration []Fact
	Variables     []Fact
	Labels        []Fact
	Created       time.Time
	Attachments   []Attachment
	More          bool      // there are more attachments
	Previous      *Previous // nil if there is none
	History       *History
	MayDelete     bool // the visitor may delete the tag
	MayPurge      bool
}

// Node is a member of the cluster, as the Cluster page shows it.
type Node struct{ client.NodeStatus }

// Condition sums up the node's status in one label, choosing the most serious one that applies.
func (n Node) Condition() string {
	switch {
	case n.State == "left":
		return "left"
	case !n.Runs():
		return "down"
	case n.DiskFault != "":
		return "fault"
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

// Problem is what is wrong with the cluster. Only visitors that may see the page Cluster get the names of nodes.
type Problem struct {
	NoPushes        bool
	LacksLayers     bool // all holders of some layers may be down
	UnderReplicated bool
	// These have the nodes that don't answer, can't write to their disks, and don't vote.
	Down, Unwritable, NotVoting []string
}

// HasNodes reports whether the problem names a node.
func (p Problem) HasNodes() bool { return len(p.Down)+len(p.Unwritable)+len(p.NotVoting) > 0 }

// Cluster is the page about the nodes.
type Cluster struct {
	client.Status
	// Self is the ID of the node that serves the page.
	Self string
	Day  *Day

	// MayChange shows the replication settings. Like Invites, it is set only for administrators.
	MayChange bool
	Invites   []client.OpenInvite

	// MayCheck reports that the visitor may run the checks of `pier doctor`, and Checked that they have run. Findings
	// holds the warnings and problems, and Passed counts the other checks.
	MayCheck bool
	Checked  bool
	Findings []client.Finding
	Passed   int
}

// Members returns the nodes of the cluster, with the methods that the templates need.
func (c Cluster) Members() []Node {
	members := make([]Node, len(c.Nodes))
	for i, status := range c.Nodes {
		members[i] = Node{status}
	}
	return members
}

// Login is the form to log in. Public says that anonymous visitors may see something.
type Login struct {
	Failure   string
	Public    bool
	Encrypted bool
	Providers []string // of OpenID
}

// Failure says why there is no page. Request is the ID to look for in the logs.
type Failure struct {
	Missing          bool
	Change           bool // a form failed
	Message, Request string
}

func (Repositories) page() string { return "repositories" }
func (First) page() string        { return "first" }
func (Tags) page() string         { return "tags" }
func (Image) page() string        { return "image" }
func (Confirmation) page() string { return "confirmation" }
func (Raw) page() string          { return "" }
func (Cluster) page() string      { return "cluster" }
func (Login) page() string        { return "login" }
func (Failure) page() string      { return "failure" }

// Up counts the nodes that answer.
func (c Cluster) Up() (n int) {
	for _, node := range c.Members() {
		if node.Runs() {
			n++
		}
	}
	return n
}

// HasFault reports whether the disk of a node takes no writes.
func (c Cluster) HasFault() bool {
	return slices.ContainsFunc(c.Members(), func(n Node) bool { return n.Condition() == "fault" })
}

// Width returns the width of the drawing of the nodes.
func (c Cluster) Width() int { return 60 * len(c.Nodes) }

// reservedPaths lists the paths that the APIs use. If a repository has such a name, its pages are below /-/r/.
var reservedPaths = []string{"v2", "api/v1", "token", "metrics", "healthz", "readyz"}

// IsTaken reports whether a repository's name collides with the path of an API.
func IsTaken(repository string) bool {
	if host, rest, _ := strings.Cut(repository, "/"); strings.Contains(host, ".") && strings.HasPrefix(rest+"/", "v2/") {
		return true // the path of a mirror
	}
	return slices.ContainsFunc(reservedPaths, func(name string) bool {
		return repository == name || strings.HasPrefix(repository, name+"/")
	})
}

// Path returns the address of a repository or, with :TAG or @DIGEST as reference, of an image.
func Path(repository, reference string) string {
	if IsTaken(repository) {
		return "/-/r/" + repository + reference
	}
	return "/" + repository + reference
}

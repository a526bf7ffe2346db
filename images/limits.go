package images

// This file has the limits for users and teams that concern images. docs/reference/limits.md
// publishes them, and test/repo/limits_test.go compares the values.

// These limits bound what one request or policy contains.
const (
	// MaxTags is how many tags one request may set. It is limited because all other changes wait while the tags are set.
	MaxTags = 100
	// maxImageManifests is the total size in bytes of the distinct manifests whose layers are checked for one index. It
	// is enough for several thousand ordinary platforms.
	maxImageManifests = 16 << 20
	// maxDescription is the maximum length of a repository's description, in characters.
	maxDescription = 200
	// MaxTeamPatterns is the number of tag patterns in a namespace's policy. Each push decodes them several times.
	MaxTeamPatterns = 25
	// maxTrusted limits how many authors of VEX statements a gate can name.
	maxTrusted = 20
)

// These limits apply separately to the webhooks and to the signers that belong to namespaces. Those of the
// administrators have limits of their own, which teams can't use up.
const (
	// MaxPerTeam is the limit for a team's namespace, together with the namespaces that are nested in it.
	MaxPerTeam = 20
	// MaxForAllTeams is the limit for all namespaces together.
	MaxForAllTeams = 400
)

const (
	// MaxTeamWebhookBytes limits the stored size of a namespace's webhook, because the leader decodes all webhooks several
	// times a second.
	MaxTeamWebhookBytes = 16 << 10
	// maxSignerKeys is the number of keys that one signer can have.
	maxSignerKeys = 10
)

// These limits bound the lists of images in use.
const (
	// MaxInUse is the number of references in one list. A running image usually has two: its tag and its digest.
	MaxInUse = 50_000
	// maxInUseLists is the number of lists outside the teams.
	maxInUseLists = 200
	// maxNamespaceLists is how many more lists the robots of each team can have.
	maxNamespaceLists = 20
	// maxNamespaceImages is how many tags and digests those lists can have together.
	maxNamespaceImages = 100_000
)

// inspectionsPerClient is how many of one client's images are inspected at a time.
const inspectionsPerClient = 4

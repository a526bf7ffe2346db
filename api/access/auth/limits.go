package auth

// This file has the limits for users and teams that concern accounts and API calls. docs/reference/limits.md
// publishes them, and test/repo/limits_test.go compares the values.

// Every node keeps all access rules in memory, so these limits bound what the owners of one namespace can add.
const (
	MaxNamespaceRobots = 100
	MaxNamespaceGrants = 500
	MaxNamespaceRules  = 50

	// MaxSharedWildcards limits the characters * in a team's grants to users, groups and other people's robots, whose
	// listings have to match the team's repositories against those grants. A final ** doesn't count.
	MaxSharedWildcards = 20
	// MaxNamespaceDepth is the number of path segments in a new namespace. Each level can add a layer of policies.
	MaxNamespaceDepth = 3
)

// These limits bound one robot or trust rule.
const (
	// MaxRobotSecrets is how many valid secrets a robot may have: the newest one, and older ones until they expire.
	MaxRobotSecrets = 3
	// MaxClaims is the maximum number of claims that a trust rule can check.
	MaxClaims = 16
	// MaxTeamRuleKeys limits the size in bytes of the CA and the keys in a namespace's trust rule, because every node
	// reads all trust rules again after each change of permissions.
	MaxTeamRuleKeys = 32 << 10
)

// These limits share a node's admin API among its clients.
const (
	// CallSlots is the number of slots for running calls that ordinary users can make. Such calls may take a long time,
	// so their concurrency is limited. Administrators need no slot.
	CallSlots = 32
	// CallSlotsPerClient is how many of the slots one team or account gets. Each slot rests after a call, so a client
	// keeps about one core busy at most, and one that makes a call at a time hardly ever waits.
	CallSlotsPerClient = 4
	// MaxEventStreams limits the number of open event streams on a node. A single client gets at most half of them.
	MaxEventStreams = 256
)

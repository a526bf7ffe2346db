package fsm

// This file has the limits for users and teams that the state machine enforces. docs/reference/limits.md
// publishes them, and test/repo/limits_test.go compares the values. All nodes must apply the log in the same way, so a
// released value can't change without a new command level.

// These limits bound what is stored.
const (
	// MaxTokens is the maximum number of personal tokens per user.
	MaxTokens = 32
	// MaxAllowlistEntries is how many unexpired entries each team can have. The administrators count as one team.
	MaxAllowlistEntries = 500
	// MaxEvents is how many of the most recent events the state keeps. See events_retention.go for older ones.
	MaxEvents = 100_000
	// MaxReadme is the maximum size of a repository's README, in bytes.
	MaxReadme = 64 << 10
	// MaxLargeDocument is the maximum size of the body in a PutLargeDocument, such as an in-use list, in bytes.
	MaxLargeDocument = 6 << 20
)

// Every push reads and rewrites the policies that match its repository, so what owners can store is limited.
const (
	MaxNamespacePolicies    = 100
	maxNamespacePolicyBytes = 8 << 10
	maxRetentionRules       = 20
)

// These limits bound one deletion, because all other commands have to wait while it runs.
const (
	// maxTagsDeleted is how many tags any command deletes or restores, and maxRestrictedTags how many a Restricted one
	// does.
	maxTagsDeleted    = 10_000
	maxRestrictedTags = 500
	// A Restricted purge is also limited in the entries of the tags' histories, and in the layers or entries of the
	// manifest.
	maxRestrictedMoves = 20_000
	maxRestrictedParts = 2000
)

// MaxPolicyEdits limits how many policies one command changes, because all other commands wait for it.
const MaxPolicyEdits = 5000

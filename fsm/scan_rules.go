package fsm

import (
	"cmp"
	"sync"
	"time"

	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
	"pier/internal/pattern"
)

// DefaultMaxScanAge is the number of hours for which a scan counts as recent, unless a policy says otherwise.
const DefaultMaxScanAge = 7 * 24

// maxCachedScanRules can be small, because callers go through the images of one repository after another.
const maxCachedScanRules = 128

// Severities lists the values of ScanGate.FailOn, from the most lenient to the strictest.
var Severities = []string{"critical", "high", "medium", "low", "unknown"}

// ScanGate reserves some tags for images that have passed a scan. Package images enforces it.
type ScanGate struct {
	// Pattern and Namespace identify the gate's policy. They are set only by ScanGatesOf and State.ScanGates.
	Pattern   string            `msgpack:"-"`
	Namespace pattern.Namespace `msgpack:"-"`
	// MaxAge is the number of hours for which the gate accepts a scan. It is set only for the policies of one name.
	MaxAge uint32 `msgpack:"-"`

	Tags         pattern.TagList
	FailOn       string   // the lowest severity that fails
	Fixable      bool     // findings without a fix pass
	AllowUnknown bool     // images that the scanner couldn't assess pass
	Trusted      []string // accounts, or upstream:NAME, whose VEX statements count too
}

// Protects reports whether the gate applies to a tag. Tags that are named after a digest are exempt.
func (g ScanGate) Protects(tag oci.Tag) bool {
	_, namesDigest := DigestInTag(tag)
	return !namesDigest && g.Tags.Match(string(tag))
}

// Age returns MaxAge as a duration.
func (g ScanGate) Age() time.Duration { return time.Duration(g.MaxAge) * time.Hour }

// IsZero reports whether the gate has no settings at all.
func (g ScanGate) IsZero() bool {
	return len(g.Tags) == 0 && g.FailOn == "" && !g.Fixable && !g.AllowUnknown && len(g.Trusted) == 0
}

// ScanPolicy holds a policy's rules about scans.
type ScanPolicy struct {
	Gate   ScanGate
	MaxAge uint32 // in hours
}

func (p ScanPolicy) hasGate() bool { return len(p.Gate.Tags) > 0 }

func (p ScanPolicy) isEmpty() bool { return p.Gate.IsZero() && p.MaxAge == 0 }

// fields returns the part of Policy.Fields that is about scans.
func (p *ScanPolicy) fields() map[string]any {
	return map[string]any{
		"scanned-tags":  &p.Gate.Tags,
		"fail-on":       &p.Gate.FailOn,
		"fixable":       &p.Gate.Fixable,
		"allow-unknown": &p.Gate.AllowUnknown,
		"trust":         &p.Gate.Trusted,
		"max-scan-age":  &p.MaxAge,
	}
}

// EditScanPolicy is an EditPolicy that also changes the rules about scans. See EditPolicy.Command.
type EditScanPolicy struct {
	Edit EditPolicy
	Scan ScanPolicy
}

// Level returns the command level that every node must support before this command can be used. See LevelOf.
func (cmd EditScanPolicy) Level() int { return max(levelAccounting, cmd.whole().Level()) }

func (cmd EditScanPolicy) apply(c *change) (Result, error) { return cmd.whole().apply(c) }

// whole returns the edit with its rules about scans, which its own encoding leaves out.
func (cmd EditScanPolicy) whole() EditPolicy {
	cmd.Edit.Put.Policy.Scan = cmd.Scan
	return cmd.Edit
}

// ScanGatesOf returns the gates in the result of State.MatchingPolicies or State.PoliciesOf.
func ScanGatesOf(policies []PolicyUse) []ScanGate {
	var gates []ScanGate
	for _, policy := range policies {
		if gate := policy.Scan.Gate; policy.Scan.hasGate() {
			gate.Pattern = policy.Pattern
			gate.Namespace = policy.Namespace
			gates = append(gates, gate)
		}
	}
	return gates
}

// ScanGates returns the gates of a repository. It fails only if the state can't be read.
func (s *State) ScanGates(repo oci.Repo) ([]ScanGate, error) {
	return s.query(func(tx *bolt.Tx) ([]ScanGate, error) {
		if readNumber(tx, keyScanRules) == 0 {
			return nil, nil
		}

		matching, err := policiesToMerge(tx, Draft{}, repo)
		return ScanGatesOf(matching), err
	})
}

// ScanRules holds what the verdicts in a repository depend on, apart from the images' reports.
type ScanRules struct {
	// MaxAge is how long a scan counts as recent.
	MaxAge time.Duration
	// Allowlist is sorted with the most specific pattern first. It can include expired entries.
	Allowlist []AllowlistEntry
}

// scanRulesCache holds the decoded allowlist, and the rules of some repositories, as of one ScanRulesVersion.
type scanRulesCache struct {
	mu        sync.Mutex
	version   uint64
	byPattern map[string][]AllowlistEntry
	byRepo    map[oci.Repo]ScanRules
}

// ScanRulesVersion returns a number that changes with the allowlist and with the policies' rules about scans. It fails
// only if the state can't be read.
func (s *State) ScanRulesVersion() (uint64, error) {
	return s.query(func(tx *bolt.Tx) (uint64, error) { return readNumber(tx, keyScanRules), nil })
}

// ScanRules returns the rules for a repository. They are shared, and must not be modified. It fails only if the state
// can't be read.
func (s *State) ScanRules(repo oci.Repo) (ScanRules, error) {
	return s.query(func(tx *bolt.Tx) (ScanRules, error) { return s.scanRules.get(tx, repo) })
}

func (c *scanRulesCache) get(tx *bolt.Tx, repo oci.Repo) (ScanRules, error) {
	version := readNumber(tx, keyScanRules)
	if version == 0 {
		return ScanRules{MaxAge: DefaultMaxScanAge * time.Hour}, nil
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if c.version != version {
		entries, err := readAllowlist(tx, "")
		if err != nil {
			return ScanRules{}, err
		}

		c.version = version
		c.byRepo = map[oci.Repo]ScanRules{}
		c.byPattern = map[string][]AllowlistEntry{}
		for _, entry := range entries {
			c.byPattern[entry.Pattern] = append(c.byPattern[entry.Pattern], entry)
		}
	}
	if rules, isCached := c.byRepo[repo]; isCached {
		return rules, nil
	}

	policy, err := policyOf(tx, repo)
	if err != nil {
		return ScanRules{}, err
	}

	rules := ScanRules{MaxAge: time.Duration(cmp.Or(policy.Scan.MaxAge, DefaultMaxScanAge)) * time.Hour}
	for _, candidate := range PatternsOf(repo) {
		rules.Allowlist = append(rules.Allowlist, c.byPattern[candidate]...)
	}

	if len(c.byRepo) >= maxCachedScanRules {
		clear(c.byRepo)
	}
	c.byRepo[repo] = rules
	return rules, nil
}

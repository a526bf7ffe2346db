package client

import (
	"fmt"
	"math"
	"reflect"
	"slices"
	"strconv"
	"time"

	"pier/internal/model"
	"pier/internal/pattern"
	"pier/internal/units"
)

// Fields is the table of policy rules, in display order. Each row points at its field of p. The flags, the web form,
// the audit record, the requests of `pier apply` and the conversions to and from the state are derived from it.
func (p *Policy) Fields() []RuleField {
	const patternsHint = "Space-separated patterns, such as v* stable."

	return []RuleField{
		{"undo", &p.Undo, Period | Limit, "how long deleted images can be restored, such as 1d (default 14d)",
			RuleInput{"other", "Trash retention", "How long deleted images can be restored, such as 14d."}},
		{"keep-untagged", &p.KeepUntagged, Period | Endless | Limit,
			"how long to keep replaced images and those pushed by digest, such as 30d (default forever)",
			RuleInput{"untagged", "Keep untagged images for",
				"How long to keep replaced images and those pushed by digest, such as 30d. The default is forever."}},
		{"immutable", &p.Immutable, 0, "tags that can't be overwritten and that retention never deletes, such as 'v*'",
			RuleInput{"main", "Immutable tags", patternsHint}},
		{"quota", &p.Quota, Limit, "maximum total size of the matching repositories, such as 500GiB",
			RuleInput{"main", "Quota", "The combined size limit for these repositories, such as 500GiB."}},

		{"keep-last", &p.KeepLast, Retention, "keep the tags of this many most recently pushed images",
			RuleInput{"retention", "Keep the newest images", "How many of the most recently pushed images to keep."}},
		{"keep-versions", &p.KeepVersions, Retention,
			"keep this many of the highest release versions, going by tags such as 1.12 or v2.0.1",
			RuleInput{"retention", "Keep the highest versions", "How many releases to keep, such as 10."}},
		{"keep-used", &p.KeepUsed, Retention | Period, "keep tags that were pushed or pulled within this time, such as 30d",
			RuleInput{"retention", "Keep tags used within", "How long to keep a tag after its last push or pull, such as 30d."}},
		{"keep-tags", &p.KeepTags, Retention, "keep the tags that match these patterns, such as 'release-*'",
			RuleInput{"retention", "Keep these tags", patternsHint}},

		{"sparse-indexes", &p.SparseIndexes, Exception | Allowance,
			"accept a multi-platform index even if some of its platforms are missing",
			RuleInput{"other", "Accept indexes that lack some platforms", ""}},
		{"signers", &p.Signers, Guard, "serve only images that all these signers have signed",
			RuleInput{"signatures", "Signers", "Separate names with spaces. An image needs a signature from every signer."}},
		{"signed-tags", &p.SignedTags, Guard, "tags that may point only at signed images, such as 'v*'",
			RuleInput{"signatures", "Signed tags", "Tags that must point to signed images, such as v*."}},

		{"scanned-tags", &p.ScannedTags, Guard, "tags that need a recent, complete scan, such as 'v*'",
			RuleInput{"scans", "Scanned tags", "Tags that need a recent, complete scan, such as v*."}},
		{"fail-on", &p.FailOn, Severity,
			"lowest severity that --scanned-tags refuses: critical, high, medium, low or unknown",
			RuleInput{"scans", "Minimum severity to block", ""}},
		{"fixable", &p.Fixable, Exception, "with --scanned-tags, ignore the findings that have no fix",
			RuleInput{"scans", "Ignore findings that have no fix", ""}},
		{"allow-unknown", &p.AllowUnknown, Exception, "with --scanned-tags, accept images that the scanner couldn't assess",
			RuleInput{"scans", "Accept images that the scanner couldn't assess", ""}},
		{"trust", &p.Trust, Exception,
			"with --scanned-tags, also honor the VEX statements of these accounts, or of upstream:NAME",
			RuleInput{"scans", "Trusted VEX authors", "Account names or upstream:NAME, separated by spaces."}},
		{"max-scan-age", &p.MaxScanAge, Period | Limit, "how long a scan counts as recent, such as 3d (default 7d)",
			RuleInput{"scans", "Maximum scan age", "How long a scan counts as recent. The default is 7d."}},

		{"except", &p.Except, 0, "repositories to which this policy doesn't apply at all, such as 'dev/**'",
			RuleInput{"main", "Exceptions", "Repositories to which this policy doesn't apply, such as dev/** team/scratch."}},
	}
}

// RuleField describes a policy rule, and holds its value in one policy.
type RuleField struct {
	// Name is the name of the rule, of its flag and of its form field. JSON and YAML spell it with underscores.
	Name string
	// Value points at a string, a []string, a bool, an int for a count, or an int64 for a size in bytes.
	Value  any
	Traits RuleTraits
	// Help is the text of the flag in the help.
	Help  string
	Input RuleInput
}

// RuleInput describes a rule's field in the web form. The type of the rule's value decides what kind of field it is.
type RuleInput struct {
	// Section is the part of the form: main, retention, untagged, signatures, scans or other.
	Section     string
	Label, Hint string
}

// RuleTraits is a set of the properties that rules can have.
type RuleTraits int

const (
	// Retention marks a part of a retention rule, which can be limited to some tags.
	Retention RuleTraits = 1 << iota
	// Exception marks a rule that only makes exceptions. Removing it never removes a protection or deletes a tag.
	Exception
	// Guard marks a rule that has no effect while everyone may push.
	Guard
	// Limit marks a value that owners may not set looser than the administrators have.
	Limit
	// Period marks a duration, which the state stores in whole hours.
	Period
	// Endless marks a Period that may also be Forever.
	Endless
	// Allowance marks a switch that is shown as "allowed" instead of "yes".
	Allowance
	// Severity marks a text that names the severity of a finding.
	Severity
)

// These are the names of all rules, of those that make up a retention rule, and of the exceptions, in display order.
var (
	RuleNames      = namesOfRules(0)
	KeepNames      = namesOfRules(Retention)
	ExceptionRules = namesOfRules(Exception)
)

func namesOfRules(traits RuleTraits) []string {
	var names []string
	for _, field := range new(Policy).Fields() {
		if field.Is(traits) {
			names = append(names, field.Name)
		}
	}
	return slices.Clip(names)
}

// Field returns the row of a rule. It panics unless the name is one of RuleNames.
func (p *Policy) Field(name string) RuleField { return p.Fields()[slices.Index(RuleNames, name)] }

// Is reports whether the rule has all the given traits.
func (f RuleField) Is(traits RuleTraits) bool { return f.Traits&traits == traits }

// IsSet reports whether the policy sets the rule. A negative number doesn't.
func (f RuleField) IsSet() bool {
	value := reflect.ValueOf(f.Value).Elem()
	if value.CanInt() {
		return value.Int() > 0
	}
	return !isEmpty(value)
}

// Texts formats a rule that is set for display.
func (f RuleField) Texts() []string {
	switch value := f.Value.(type) {
	case *[]string:
		return *value
	case *string:
		return []string{*value}
	case *int:
		return []string{strconv.Itoa(*value)}
	case *int64:
		return []string{units.FormatSize(*value)}
	}

	if f.Is(Allowance) {
		return []string{"allowed"}
	}
	return []string{"yes"}
}

// Store copies the rule to its entry in the result of fsm.Policy.Fields. It returns the error of Hours.
func (f RuleField) Store(stored any) (err error) {
	switch stored := stored.(type) {
	case *uint32:
		*stored, err = f.Hours()
	case *pattern.TagList:
		*stored = pattern.NewTagList(*f.Value.(*[]string)...)
	default:
		reflect.ValueOf(stored).Elem().Set(reflect.ValueOf(f.Value).Elem())
	}
	return err
}

// Load is the inverse of Store.
func (f RuleField) Load(stored any) {
	switch stored := stored.(type) {
	case *uint32:
		*f.Value.(*string) = FormatHours(*stored)
	case *pattern.TagList:
		*f.Value.(*[]string) = stored.Terms()
	default:
		reflect.ValueOf(f.Value).Elem().Set(reflect.ValueOf(stored).Elem())
	}
}

// Forever is the value of an Endless rule that sets no limit, and ForeverHours is its stored form.
const (
	Forever      = "forever"
	ForeverHours = math.MaxUint32
)

// Hours returns a Period in the form that the cluster stores: as whole hours, rounded down. A rule that isn't set
// yields 0. Hours returns an error if the duration is invalid or shorter than an hour.
func (f RuleField) Hours() (uint32, error) {
	text := *f.Value.(*string)
	if text == "" {
		return 0, nil
	}
	if text == Forever && f.Is(Endless) {
		return ForeverHours, nil
	}

	duration, err := units.ParseDuration(text)
	if err == nil && duration >= time.Hour {
		return uint32(duration / time.Hour), nil
	}

	if f.Is(Endless) {
		const want = "want forever, or a duration of at least 1h, such as 30d"
		return 0, model.Blamef(f.Name, fmt.Errorf("%s %q: %s", f.Name, text, want), want)
	}

	return 0, model.Blamef(f.Name, fmt.Errorf("%s %q: want a duration of at least 1h, such as 24h or 14d", f.Name, text),
		"want a duration of at least 1h, such as 24h or 14d")
}

// FormatHours formats a number of hours as the value of a Period. It returns an empty string for 0, and Forever for
// ForeverHours.
func FormatHours(hours uint32) string {
	switch hours {
	case 0:
		return ""
	case ForeverHours:
		return Forever
	}

	return units.FormatDuration(time.Duration(hours) * time.Hour)
}

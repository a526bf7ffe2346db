package client

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"pier/internal/model"
	"pier/internal/units"
)

// AllowlistKey identifies an entry of the allowlist.
type AllowlistKey struct {
	// ID names the vulnerability, such as `CVE-2026-1234`. Case doesn't matter.
	ID string `json:"id"`
	// Pattern is a repository name, `PREFIX/**` or `**`.
	Pattern string `json:"pattern"`
	// Namespace is empty for an entry of the administrators. In an owner's request, it defaults to their namespace.
	Namespace string `json:"namespace,omitempty"`
}

func (k AllowlistKey) target() string { return k.ID + " " + k.Pattern }

// AllowlistEntry dismisses a vulnerability in some repositories. An owner's entry doesn't open an administrator's gate.
type AllowlistEntry struct {
	AllowlistKey
	// Reason says why the vulnerability is acceptable, in up to 200 characters.
	Reason string `json:"reason"`
	// Expires is a time in RFC 3339 format. A request can also have a date, which means its start in UTC, or a
	// duration such as `90d`.
	Expires string `json:"expires"`
	// By is the account that made the entry.
	By string `json:"by,omitempty" api:"output"`
	// Expired is true if the entry no longer applies.
	Expired bool `json:"expired,omitempty" api:"output"`
}

func (e AllowlistEntry) target() string {
	return fmt.Sprintf("%s (expires %s, reason: %s)", e.AllowlistKey.target(), e.Expires, e.Reason)
}

var (
	allowlistID     = regexp.MustCompile(`^\w[\w.:-]{0,99}$`)
	allowlistReason = regexp.MustCompile(`^\P{Cc}{1,200}$`)
)

// Check returns when the entry expires, or an error if its ID, its reason or its expiry is malformed.
func (e AllowlistEntry) Check(now time.Time) (expires time.Time, err error) {
	if !allowlistID.MatchString(e.ID) {
		return time.Time{}, model.Blame("id", errors.New("give the ID of one vulnerability, such as CVE-2026-1234"))
	}
	if !allowlistReason.MatchString(e.Reason) || strings.TrimSpace(e.Reason) == "" {
		return time.Time{}, model.Blame("reason", errors.New("give a reason, in one line of up to 200 characters"))
	}

	expires, err = units.ParseExpiry(e.Expires, now)
	if err != nil && !errors.Is(err, units.ErrMoment) {
		return time.Time{}, model.Blamef("expires", fmt.Errorf("expires %.40q: %w", e.Expires, err), "%v", err)
	}
	if expires.IsZero() {
		return time.Time{}, model.Blame("expires", errors.New("say when the entry expires, such as 90d or 2027-03-01"))
	}
	return expires.Truncate(time.Second), nil
}

var (
	// ListAllowlist returns the allowlist. An owner gets the entries that apply within the owner's namespaces.
	ListAllowlist = Call[None, []AllowlistEntry]{Path: "/allowlist", Right: MayManageUnlessOpen, Read: true}

	// AddAllowlistEntry adds or replaces an entry, and removes the team's expired entries.
	AddAllowlistEntry = Call[AllowlistEntry, AllowlistEntry]{
		Path: "/allowlist/add", Right: MayManage, Target: AllowlistEntry.target,
	}

	// RemoveAllowlistEntry removes an entry, which reopens its findings.
	RemoveAllowlistEntry = Call[AllowlistKey, None]{
		Path: "/allowlist/remove", Right: MayManage, Target: AllowlistKey.target,
	}
)

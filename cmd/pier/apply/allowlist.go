package apply

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/internal/units"
)

func allowlistName(e client.AllowlistEntry) string { return strings.ToUpper(e.ID) + " " + e.Pattern }

// allowlist plans the changes to the allowlist. An entry that has expired in the file is removed from the cluster.
func (p *planner) allowlist() changes {
	entries := section[client.AllowlistEntry]{
		kind:  "allowlist entry",
		have:  p.current.Allowlist,
		limit: fsm.MaxAllowlistEntries,
		name:  allowlistName,
		put:   p.putAllowlistEntry,
		remove: func(c *Change, old client.AllowlistEntry) error {
			p.queue(c, client.RemoveAllowlistEntry, old.AllowlistKey)
			return nil
		},
	}

	active := p.remaining(nil, entries.have, allowlistName)
	entries.want = slices.DeleteFunc(slices.Clone(p.file.Allowlist), func(entry client.AllowlistEntry) bool {
		expires, err := entry.Check(time.Now())
		if err != nil || expires.After(time.Now()) {
			return false
		}

		p.Warn("the allowlist entry " + allowlistName(entry) + " has expired; renew it, or remove it from the file")
		_, isActive := active[allowlistName(entry)]
		return !isActive
	})

	return entries.plan(p)
}

func (p *planner) putAllowlistEntry(c *Change, old *client.AllowlistEntry, entry client.AllowlistEntry) error {
	expires, err := entry.Check(time.Now())
	if err != nil {
		return err
	}
	if err := images.CheckAllowlistPattern(entry.Pattern); err != nil {
		return err
	}
	if _, err := units.ParseDuration(entry.Expires); err == nil {
		return errors.New("expires: want a date such as 2027-03-01, because each run would extend a duration")
	}

	entry.Namespace = string(p.Namespace)
	entry.Expires = formatExpiry(expires)
	c.compare(old, entry)

	if !expires.After(time.Now()) {
		p.queue(c, client.RemoveAllowlistEntry, entry.AllowlistKey)
		return nil
	}

	if old == nil || entry.Expires > old.Expires {
		c.stage = stageWiden
	}
	p.queue(c, client.AddAllowlistEntry, entry)
	return nil
}

// readAllowlist returns the entries that haven't expired.
func readAllowlist(ctx context.Context, c *client.Client) ([]client.AllowlistEntry, error) {
	entries, err := client.ListAllowlist.Do(ctx, c, client.None{})
	return slices.DeleteFunc(entries, func(entry client.AllowlistEntry) bool { return entry.Expired }), err
}

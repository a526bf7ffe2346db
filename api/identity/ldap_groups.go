package identity

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/go-ldap/ldap/v3"

	"pier/api/auth"
	"pier/api/client"
)

const defaultGroups = "memberOf"

// groupMap maps the groups of a directory to groups of the registry.
type groupMap struct {
	cfg      client.LDAPGroups
	base     *ldap.DN // nil accepts groups anywhere
	mappings []mappedGroup
}

type mappedGroup struct {
	dn   *ldap.DN
	name string
}

func newGroupMap(cfg client.LDAPGroups) groupMap {
	cfg.Attribute = cmp.Or(cfg.Attribute, defaultGroups)
	m := groupMap{cfg: cfg}
	if cfg.Base != "" {
		m.base, _ = ldap.ParseDN(cfg.Base) // checked by Check
	}
	for there, here := range cfg.Map {
		if dn, err := ldap.ParseDN(there); err == nil {
			m.mappings = append(m.mappings, mappedGroup{dn, here})
		}
	}
	return m
}

// enabled reports whether the directory's groups are used at all.
func (m groupMap) enabled() bool { return m.cfg.All || len(m.mappings) > 0 }

// needsSearch reports whether groups are found by a search, and not in the user's own entry.
func (m groupMap) needsSearch() bool { return m.enabled() && m.cfg.Filter != "" }

func (m groupMap) attributes() []string {
	if !m.enabled() || m.needsSearch() {
		return nil
	}
	return []string{m.cfg.Attribute}
}

// groupsOf returns the DNs of the user's groups.
func (m groupMap) groupsOf(conn *ldap.Conn, entry *ldap.Entry, name string) ([]string, error) {
	if !m.needsSearch() {
		if !m.enabled() {
			return nil, nil
		}
		return entry.GetEqualFoldAttributeValues(m.cfg.Attribute), nil
	}
	filter := strings.NewReplacer("{dn}", ldap.EscapeFilter(entry.DN), "{user}", ldap.EscapeFilter(name)).
		Replace(m.cfg.Filter)
	found, err := conn.Search(&ldap.SearchRequest{
		BaseDN: m.cfg.Base, Scope: ldap.ScopeWholeSubtree, Filter: filter, SizeLimit: maxLDAPGroups, EnforceSizeLimit: true,
		TimeLimit: int(ldapServerTimeout.Seconds()), Attributes: []string{"1.1"}, // requests no attributes
	})
	if err != nil {
		return nil, fmt.Errorf("search the groups below %s: %w", m.cfg.Base, err)
	}
	dns := make([]string, 0, len(found.Entries))
	for _, e := range found.Entries {
		dns = append(dns, e.DN)
	}
	return dns, nil
}

// translateAll returns the registry's groups for these groups of the directory, sorted and without duplicates.
func (m groupMap) translateAll(theirs []string, note func(format string, args ...any)) []string {
	var out []string
	for _, text := range theirs {
		here := m.translate(text)
		note("group %s: %s", text, cmp.Or(strings.Join(here, ", "), "not mapped, so it is ignored"))
		out = append(out, here...)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

func (m groupMap) translate(text string) []string {
	dn, err := ldap.ParseDN(text)
	if err != nil || m.base != nil && !m.base.AncestorOfFold(dn) {
		return nil
	}
	var out []string
	for _, g := range m.mappings {
		if g.dn.EqualFold(dn) {
			out = append(out, g.name)
		}
	}
	if len(out) == 0 && m.cfg.All && len(dn.RDNs) > 0 && len(dn.RDNs[0].Attributes) == 1 {
		// Check the name before the conversion to lower case, which turns some letters of other alphabets into ASCII.
		if value := dn.RDNs[0].Attributes[0].Value; auth.CheckName(m.cfg.Prefix+value) == nil {
			out = append(out, m.cfg.Prefix+strings.ToLower(value))
		}
	}
	return out
}

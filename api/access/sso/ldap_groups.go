package sso

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/go-ldap/ldap/v3"

	"pier/api/access/auth"
	"pier/api/client"
)

const defaultGroups = "memberOf"

// groupMap finds a user's LDAP groups, and translates them to Pier's group names.
type groupMap struct {
	cfg client.LDAPGroups
	// base is the subtree whose groups are accepted. If it is nil, groups anywhere in the directory are accepted.
	base     *ldap.DN
	mappings []mappedGroup
	// admits decides from the DNs of their groups whether users may log in. It is nil if no group is required.
	admits func(memberOf ...string) bool
}

// mappedGroup maps the DN of an LDAP group to the name of a group in Pier.
type mappedGroup struct {
	dn   *ldap.DN
	name string
}

func newGroupMap(cfg client.LDAPGroups) groupMap {
	cfg.Attribute = cmp.Or(cfg.Attribute, defaultGroups)

	m := groupMap{cfg: cfg}
	if cfg.Base != "" {
		m.base, _ = ldap.ParseDN(cfg.Base) // Check has already validated the DN.
	}

	for groupDN, name := range cfg.Map {
		if dn, err := ldap.ParseDN(groupDN); err == nil {
			m.mappings = append(m.mappings, mappedGroup{dn: dn, name: name})
		}
	}

	return m
}

// enabled reports whether the provider is configured to use LDAP groups at all.
func (m groupMap) enabled() bool { return m.cfg.All || len(m.mappings) > 0 || m.admits != nil }

// needsSearch reports whether a user's groups are found by a separate search, rather than read from the user's entry.
func (m groupMap) needsSearch() bool { return m.enabled() && m.cfg.Filter != "" }

// attributes returns the attributes that groupsOf needs to find in the user's entry.
func (m groupMap) attributes() []string {
	if !m.enabled() || m.needsSearch() {
		return nil
	}
	return []string{m.cfg.Attribute}
}

// groupsOf returns the DNs of the groups that a user belongs to.
func (m groupMap) groupsOf(conn *ldap.Conn, entry *ldap.Entry, name string) ([]string, error) {
	if !m.enabled() {
		return nil, nil
	}
	if !m.needsSearch() {
		return entry.GetEqualFoldAttributeValues(m.cfg.Attribute), nil
	}

	placeholders := strings.NewReplacer("{dn}", ldap.EscapeFilter(entry.DN), "{user}", ldap.EscapeFilter(name))
	result, err := conn.Search(&ldap.SearchRequest{
		BaseDN:           m.cfg.Base,
		Scope:            ldap.ScopeWholeSubtree,
		Filter:           placeholders.Replace(m.cfg.Filter),
		SizeLimit:        maxLDAPGroups,
		EnforceSizeLimit: true,
		TimeLimit:        int(ldapServerTimeout.Seconds()),
		Attributes:       []string{"1.1"}, // In LDAP, "1.1" means "return no attributes".
	})
	if err != nil {
		return nil, fmt.Errorf("search the groups below %s: %w", m.cfg.Base, err)
	}

	memberOf := make([]string, 0, len(result.Entries))
	for _, group := range result.Entries {
		memberOf = append(memberOf, group.DN)
	}

	return memberOf, nil
}

// translateAll translates the DNs of LDAP groups to Pier's group names. The result is sorted and has no duplicates.
func (m groupMap) translateAll(memberOf []string, note func(format string, args ...any)) []string {
	var groups []string
	for _, groupDN := range memberOf {
		names := m.translate(groupDN)
		note("group %s: %s", groupDN, cmp.Or(strings.Join(names, ", "), "not mapped, so it is ignored"))
		groups = append(groups, names...)
	}

	slices.Sort(groups)
	return slices.Compact(groups)
}

// translate returns Pier's names for one LDAP group. Explicit mappings take precedence. If there are none and the
// provider accepts all groups, the group is named after the first component of its DN.
func (m groupMap) translate(groupDN string) []string {
	dn, err := ldap.ParseDN(groupDN)
	if err != nil {
		return nil
	}
	if m.base != nil && !m.base.AncestorOfFold(dn) {
		return nil
	}

	var names []string
	for _, mapping := range m.mappings {
		if mapping.dn.EqualFold(dn) {
			names = append(names, mapping.name)
		}
	}
	if len(names) > 0 || !m.cfg.All {
		return names
	}

	if len(dn.RDNs) == 0 || len(dn.RDNs[0].Attributes) != 1 {
		return nil
	}

	// Validate the name before lowercasing it, because strings.ToLower maps some non-ASCII letters to ASCII ones.
	name := dn.RDNs[0].Attributes[0].Value
	if err := auth.CheckName(m.cfg.Prefix + name); err != nil {
		return nil
	}

	return []string{m.cfg.Prefix + strings.ToLower(name)}
}

// isSameDN reports whether two valid DNs are equal, apart from case and spacing.
func isSameDN(a, b string) bool {
	first, err := ldap.ParseDN(a)
	if err != nil {
		return false
	}

	second, err := ldap.ParseDN(b)
	return err == nil && first.EqualFold(second)
}

package identity

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/go-ldap/ldap/v3"

	"pier/api/client"
)

func checkLDAP(l client.LDAP) []error {
	var faults []error
	if len(l.URLs) == 0 || len(l.URLs) > maxURLs {
		faults = append(faults, fmt.Errorf("1 to %d URLs are needed, such as ldaps://ldap.example.org", maxURLs))
	}
	for _, s := range l.URLs {
		u, err := url.Parse(s)
		if err != nil || u.Scheme != "ldaps" && u.Scheme != "ldap" || u.Hostname() == "" || u.User != nil ||
			strings.Trim(u.Path, "/") != "" || u.RawQuery != "" {
			faults = append(faults, fmt.Errorf("URL %.200q: want ldaps://HOST, ldaps://HOST:PORT, or ldap:// for StartTLS", s))
		}
	}
	_, caFault := rootsOf(l.CA)
	faults = append(faults, caFault, checkDN("the base of users", l.Base, true), checkDN("the bind DN", l.BindDN, false),
		checkDN("the base of groups", l.Groups.Base, false))
	if (l.BindDN == "") != (l.BindPassword == "") {
		faults = append(faults, errors.New("set both a bind DN and its password, or neither"))
	}
	// A refresh token has the name from the user's entry. Revalidate looks the user up by this name, so the filter must
	// accept it.
	faults = append(faults, checkFilter("the filter of users", cmp.Or(l.Filter, defaultFilter),
		"("+cmp.Or(l.NameAttribute, defaultName)+"={user})"))
	if l.Groups.Filter != "" {
		faults = append(faults, checkFilter("the filter of groups", l.Groups.Filter, "{dn}", "{user}"))
		if l.Groups.Base == "" {
			faults = append(faults, errors.New("a filter of groups also needs a base: the DN below which the groups are"))
		}
	}
	if l.Groups.All && l.Groups.Base == "" {
		faults = append(faults, errors.New("to use all groups, set their base DN"))
	}
	for dn := range l.Groups.Map {
		faults = append(faults, checkDN("a group that is mapped", dn, true))
	}
	return append(faults, checkMapping(l.Groups.Map, l.Groups.Prefix)...)
}

func checkDN(what, dn string, needed bool) error {
	if dn == "" && !needed {
		return nil
	}
	if parsed, err := ldap.ParseDN(dn); err != nil || len(parsed.RDNs) == 0 {
		return fmt.Errorf("%s %.200q: want a DN such as ou=people,dc=example,dc=org", what, dn)
	}
	return nil
}

func checkFilter(what, filter string, marks ...string) error {
	known := strings.NewReplacer("{user}", "x", "{dn}", "x").Replace(filter)
	if _, err := ldap.CompileFilter(known); err != nil {
		return fmt.Errorf("%s %.200q: want a filter such as (uid={user})", what, filter)
	}
	for _, m := range marks {
		if strings.Contains(strings.ToLower(filter), strings.ToLower(m)) {
			return nil
		}
	}
	return fmt.Errorf("%s %.200q: %s must be in it", what, filter, strings.Join(marks, " or "))
}

package sso

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/go-ldap/ldap/v3"

	"pier/api/client"
)

// checkLDAP validates the settings of an LDAP provider. The result is meant for errors.Join, and may contain nils.
func checkLDAP(cfg client.LDAP) []error {
	var errs []error
	if len(cfg.URLs) == 0 || len(cfg.URLs) > maxURLs {
		errs = append(errs, fmt.Errorf("1 to %d URLs are needed, such as ldaps://ldap.example.org", maxURLs))
	}
	for _, address := range cfg.URLs {
		switch {
		case strings.Contains(address, "@"):
			errs = append(errs, errCredentialsInURL)
		case !isLDAPURL(address):
			errs = append(errs,
				fmt.Errorf("URL %.200q: want ldaps://HOST, ldaps://HOST:PORT, or ldap:// for StartTLS", address))
		}
	}

	if _, err := rootsOf(cfg.CA); err != nil {
		errs = append(errs, err)
	}

	errs = append(errs, checkDN("the user base DN", cfg.Base))
	if cfg.BindDN != "" {
		errs = append(errs, checkDN("the bind DN", cfg.BindDN))
	}
	if cfg.Groups.Base != "" {
		errs = append(errs, checkDN("the group base DN", cfg.Groups.Base))
	}

	if (cfg.BindDN == "") != (cfg.BindPassword == "") {
		errs = append(errs, errors.New("set both a bind DN and its password, or neither"))
	}

	// A refresh token contains the value of the user's name attribute. Revalidate looks the user up by that value, so
	// the filter must match on the name attribute.
	byName := "(" + cmp.Or(cfg.NameAttribute, defaultName) + "={user})"
	errs = append(errs, checkFilter("the user filter", cmp.Or(cfg.Filter, defaultFilter), byName))

	return append(errs, checkLDAPGroups(cfg.Groups)...)
}

// isLDAPURL reports whether address is an ldap:// or ldaps:// URL that has a host, but no credentials, path or query.
func isLDAPURL(address string) bool {
	u, err := url.Parse(address)
	if err != nil {
		return false
	}

	isLDAP := u.Scheme == "ldaps" || u.Scheme == "ldap"
	hasExtras := u.User != nil || strings.Trim(u.Path, "/") != "" || u.RawQuery != ""
	return isLDAP && u.Hostname() != "" && !hasExtras
}

func checkLDAPGroups(cfg client.LDAPGroups) []error {
	var errs []error
	if cfg.Filter != "" {
		errs = append(errs, checkFilter("the group filter", cfg.Filter, "{dn}", "{user}"))
		if cfg.Base == "" {
			errs = append(errs, errors.New("a group filter also needs a base DN under which to search for groups"))
		}
	}

	if cfg.All && cfg.Base == "" {
		errs = append(errs, errors.New("to use all groups, set their base DN"))
	}

	for dn := range cfg.Map {
		errs = append(errs, checkDN("the mapped group", dn))
	}

	return append(errs, checkMapping(cfg.Map, cfg.Prefix)...)
}

// checkDN returns an error that names the setting, unless dn is a valid, non-empty distinguished name.
func checkDN(setting, dn string) error {
	parsed, err := ldap.ParseDN(dn)
	if err != nil || len(parsed.RDNs) == 0 {
		return fmt.Errorf("%s %.200q: want a DN such as ou=people,dc=example,dc=org", setting, dn)
	}

	return nil
}

// checkFilter checks that a search filter is well-formed, and that it contains at least one of the required fragments.
func checkFilter(setting, filter string, required ...string) error {
	example := strings.NewReplacer("{user}", "x", "{dn}", "x").Replace(filter)
	if _, err := ldap.CompileFilter(example); err != nil {
		return fmt.Errorf("%s %.200q: want a filter such as (uid={user})", setting, filter)
	}

	for _, fragment := range required {
		if strings.Contains(strings.ToLower(filter), strings.ToLower(fragment)) {
			return nil
		}
	}

	return fmt.Errorf("%s %.200q: the filter must contain %s", setting, filter, strings.Join(required, " or "))
}

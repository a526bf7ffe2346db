package harbor

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// configuration holds Harbor's system settings by name.
type configuration map[string]struct{ Value any }

// text returns the value of a setting, or "" if Harbor has none.
func (c configuration) text(name string) string {
	if c[name].Value == nil {
		return ""
	}
	return fmt.Sprint(c[name].Value)
}

// hasReliableNames reports whether Harbor identifies people by their names. With OpenID, it goes by the subject, and
// the name is only a label that somebody else could present to Pier.
func (c configuration) hasReliableNames() bool {
	return slices.Contains([]string{"db_auth", "ldap_auth"}, c.text("auth_mode"))
}

// ignoresGroup reports whether Harbor's filter drops an OpenID group at each login. An invalid filter drops none.
func (c configuration) ignoresGroup(name string) bool {
	matches, err := regexp.MatchString(c.text("oidc_group_filter"), name)
	return c.text("auth_mode") == "oidc_auth" && err == nil && !matches
}

// unlistedSettings matches the provider's secrets, and those of its settings that are known to restrict nobody.
var unlistedSettings = regexp.MustCompile(
	`secret|password|certificate|^ldap_(timeout|group_attach_parallel)$|^oidc_(name|logout|auto_onboard|user_claim)$`)

// listLoginSettings names the settings that decide who can log in, with which groups, and for how long. It selects the
// provider's settings by their prefix, so that it also finds those of a later version of Harbor.
func (t *translation) listLoginSettings() {
	prefix := strings.TrimSuffix(t.settings.text("auth_mode"), "auth")
	general := []string{"primary_auth_mode", "robot_token_duration", "session_timeout", "token_expiration"}

	for _, name := range slices.Sorted(maps.Keys(t.settings)) {
		value := t.settings.text(name)
		isOfProvider := strings.HasPrefix(name, prefix) && !unlistedSettings.MatchString(name)
		// Without a claim, Harbor puts nobody in a group, whereas Pier has a default.
		hasEffect := !slices.Contains([]string{"", "{}", "false"}, value) || name == "oidc_groups_claim"

		if hasEffect && (isOfProvider || slices.Contains(general, name)) {
			t.LoginSettings[name] = value
			omit(&t.global, "the login setting %q, which is %q", name, value)
		}
	}
}

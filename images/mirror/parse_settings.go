package mirror

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"pier/internal/cafile"
	"pier/internal/model"
	"pier/internal/units"
)

// namePrefix is the type of the setting "as". Users write the empty prefix as a slash.
type namePrefix string

// fields returns pointers to the settings of an upstream, keyed by their user-facing names.
func (u *Upstream) fields() map[string]any {
	return map[string]any{
		"url":         &u.URL,
		"as":          (*namePrefix)(&u.As),
		"offline":     &u.Offline,
		"user":        &u.User,
		"ca":          &u.CA,
		"allow":       &u.Allow,
		"also-public": &u.AlsoPublic,
		"fresh":       &u.Fresh,
		"delay":       &u.Delay,
		"timeout":     &u.Timeout,
		"limit":       &u.Limit,
		"ahead":       &u.Ahead,
		"tags":        &u.Tags,
		"platform":    &u.Platforms,
		"every":       &u.Every,
	}
}

// Settings returns the settings in the form that WithSettings accepts. It leaves out the password, and settings that
// are empty or have no effect. Values are normalized: both 60m and 1h come back as 1h.
func (u Upstream) Settings() map[string]string {
	settings := map[string]string{}
	for name, field := range u.fields() {
		if text := formatSetting(field); text != "" {
			settings[name] = text
		}
	}

	if u.Delay == 0 {
		delete(settings, "delay")
	}
	if len(u.Ahead) == 0 {
		delete(settings, "every")
	}
	if u.Offline {
		delete(settings, "fresh")
		delete(settings, "timeout")
	}

	return settings
}

// WithSettings parses changes to the settings, and returns the changed upstream. A setting that isn't in the map keeps
// its value, and an empty string resets a setting to its default. The defaults depend on typedName, the name as the
// user wrote it, which may have a scheme. An empty password keeps the stored one.
//
// The error is a *model.SettingError. Upstreams.Admit checks whether the resulting settings fit together.
func (u Upstream) WithSettings(typedName string, changes map[string]string, password string) (Upstream, error) {
	if strings.Contains(typedName+changes["url"], "@") {
		input := "url"
		if strings.Contains(typedName, "@") {
			input = "name"
		}
		return u, model.Blame(input, model.InvalidSetting("",
			"the name and URL of an upstream must not contain credentials; set a user and a password instead"))
	}

	changed := u
	fields := changed.fields()
	defaults := NewUpstream(typedName)

	for _, name := range slices.Sorted(maps.Keys(changes)) {
		field, known := fields[name]
		if !known {
			names := strings.Join(slices.Sorted(maps.Keys(fields)), ", ")
			return u, model.InvalidSetting("", "unknown setting %.40q; want one of %s", name, names)
		}

		text := cmp.Or(strings.TrimSpace(changes[name]), formatSetting(defaults.fields()[name]))
		if err := parseSetting(field, text); err != nil {
			return u, &model.SettingError{Setting: name, Err: err}
		}
	}

	changed.CA = strings.TrimSpace(cafile.Standardize(changed.CA))

	// Forms and files repeat the stored value, which isn't a choice.
	changed.KeepsFresh = u.KeepsFresh || changed.Fresh != u.Fresh

	// An upstream that was offline has no URL yet.
	changed.URL = strings.TrimRight(cmp.Or(changed.URL, defaults.URL), "/")

	switch {
	case password != "" || changed.User == "":
		changed.Password = password
	case u.Password != "" && (changed.User != u.User || changed.URL != u.URL):
		// Otherwise an administrator could learn the stored password by pointing the URL at another server.
		return u, model.Blame("password", model.InvalidSetting("", "a new user or URL needs the password again"))
	}

	if changed.Offline {
		changed.URL = ""
	}

	return changed, nil
}

func formatSetting(field any) string {
	switch field := field.(type) {
	case *string:
		return *field
	case *namePrefix:
		return cmp.Or(string(*field), "/")
	case *[]string:
		return strings.Join(*field, " ")
	case *time.Duration:
		return units.FormatDuration(*field)
	case *bool:
		if *field {
			return "true"
		}
	case *int64:
		if *field > 0 {
			return units.FormatExactSize(*field)
		}
	}

	return ""
}

func parseSetting(field any, text string) error {
	var err error

	switch field := field.(type) {
	case *string:
		*field = text
	case *namePrefix:
		*field = namePrefix(strings.Trim(text, "/"))
	case *[]string:
		*field = strings.Fields(strings.ReplaceAll(text, ",", " "))
	case *time.Duration:
		*field, err = units.ParseDuration(text)
		if *field < 0 {
			return units.ErrDuration
		}
	case *int64:
		*field, err = units.ParseSizeLimit(cmp.Or(text, "0"))
	case *bool:
		*field, err = strconv.ParseBool(cmp.Or(text, "false"))
		if err != nil {
			return errors.New("want true or false")
		}
	}

	return err
}

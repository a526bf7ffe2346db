package admin

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"pier/api/client"
	"pier/images/mirror"
	"pier/internal/units"
)

// upstreamFields returns pointers to the settings of an upstream, by the names in client.UpstreamSettingNames.
func upstreamFields(u *mirror.Upstream) map[string]any {
	return map[string]any{
		"url": &u.URL, "as": (*prefix)(&u.As), "offline": &u.Offline, "user": &u.User, "ca": &u.CA, "allow": &u.Allow,
		"fresh": &u.Fresh, "delay": &u.Delay, "timeout": &u.Timeout, "limit": &u.Limit,
		"ahead": &u.Ahead, "tags": &u.Tags, "platform": &u.Platforms, "every": &u.Every,
	}
}

// prefix is the beginning of repositories' names. As text, the empty prefix is /.
type prefix string

// settingsOf returns the settings of an upstream that aren't empty.
func settingsOf(u mirror.Upstream) client.UpstreamSettings {
	out := client.UpstreamSettings{}
	for name, field := range upstreamFields(&u) {
		if text := formatSetting(field); text != "" {
			out[name] = text
		}
	}
	if u.Delay == 0 {
		delete(out, "delay")
	}
	if len(u.Ahead) == 0 {
		delete(out, "every")
	}
	if u.Offline {
		delete(out, "fresh")
		delete(out, "timeout")
	}
	return out
}

func formatSetting(field any) string {
	switch f := field.(type) {
	case *string:
		return *f
	case *prefix:
		return cmp.Or(string(*f), "/")
	case *[]string:
		return strings.Join(*f, " ")
	case *time.Duration:
		return formatDuration(*f)
	case *bool:
		if *f {
			return "true"
		}
	case *int64:
		if *f > 0 {
			return formatSize(*f)
		}
	}
	return ""
}

// formatDuration returns a duration in the largest unit that divides it, such as 3d or 90m.
func formatDuration(d time.Duration) string {
	for i, unit := range []time.Duration{24 * time.Hour, time.Hour, time.Minute} {
		if d > 0 && d%unit == 0 {
			return fmt.Sprintf("%d%c", d/unit, "dhm"[i])
		}
	}
	return d.String()
}

// formatSize returns a text that parses to exactly n again, since a form sends it back.
func formatSize(n int64) string {
	for _, text := range []string{units.FormatSize(n), humanize.Bytes(uint64(n))} {
		if parsed, _ := humanize.ParseBytes(text); parsed == uint64(n) {
			return text
		}
	}
	return strconv.FormatInt(n, 10) + " B"
}

func parseSetting(field any, text string) (err error) {
	switch f := field.(type) {
	case *string:
		*f = text
	case *prefix:
		*f = prefix(strings.Trim(text, "/"))
	case *[]string:
		*f = strings.Fields(strings.ReplaceAll(text, ",", " "))
	case *time.Duration:
		if d, err := time.ParseDuration(text); err == nil && d == 0 {
			*f = 0
		} else if *f, err = units.ParsePositiveDuration(text); err != nil {
			return errors.New("want a time such as 10m, 12h or 3d")
		}
	case *bool:
		if *f, err = strconv.ParseBool(cmp.Or(text, "false")); err != nil {
			return errors.New("want true or false")
		}
	case *int64:
		n, err := humanize.ParseBytes(cmp.Or(text, "0"))
		if _, bare := strconv.Atoi(text); err != nil || n > 1<<62 || bare == nil && 0 < n && n < 1<<20 {
			return errors.New("want a size such as 500GiB")
		}
		*f = int64(n)
	}
	return nil
}

// applySettings returns an upstream with the changes of a request.
func applySettings(old mirror.Upstream, in client.UpstreamRequest) (mirror.Upstream, error) {
	u, defaults := old, mirror.NewUpstream(in.Name)
	fields := upstreamFields(&u)
	for _, name := range slices.Sorted(maps.Keys(in.Settings)) {
		if fields[name] == nil {
			return u, fmt.Errorf("an upstream has no setting %.40q", name)
		}
		text := cmp.Or(strings.TrimSpace(in.Settings[name]), formatSetting(upstreamFields(&defaults)[name]))
		if err := parseSetting(fields[name], text); err != nil {
			return u, fmt.Errorf("--%s: %w", name, err)
		}
	}
	u.URL = cmp.Or(u.URL, defaults.URL) // an offline upstream has none
	switch {
	case in.Password != "" || u.User == "":
		u.Password = in.Password
	case old.Password != "" && (u.User != old.User || u.URL != old.URL):
		// Otherwise a change of the URL would reveal the stored password.
		return u, errors.New("a new user or URL needs the password again")
	}
	return u, nil
}

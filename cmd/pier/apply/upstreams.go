package apply

import (
	"cmp"
	"context"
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

type upstream struct {
	Name         string                  `json:"name"`
	Settings     client.UpstreamSettings `json:"settings"`
	PasswordFile secret                  `json:"password_file"`
}

// name returns the name that a cluster stores. It hides a login, which parse refuses.
func (e upstream) name() string {
	return mirror.NewUpstream(e.Name[strings.LastIndexByte(e.Name, '@')+1:]).Name
}

// parse returns the settings with their defaults. Texts with the same meaning, such as 60m and 1h, give equal values.
func (e upstream) parse() (mirror.Upstream, error) {
	u, s := mirror.NewUpstream(e.Name), e.Settings
	if strings.Contains(e.Name+s["url"], "@") {
		return u, errors.New("a name or a URL has no login; use the setting user, and password_file")
	}
	words := func(key string) []string { return strings.Fields(strings.ReplaceAll(s[key], ",", " ")) }
	u.URL, u.As = strings.TrimRight(cmp.Or(s["url"], u.URL), "/"), strings.Trim(cmp.Or(s["as"], u.As), "/")
	u.User, u.CA = strings.TrimSpace(s["user"]), strings.TrimSpace(s["ca"])
	u.Allow, u.Ahead, u.Tags, u.Platforms = words("allow"), words("ahead"), words("tags"), words("platform")
	times := map[string]*time.Duration{"fresh": &u.Fresh, "delay": &u.Delay, "timeout": &u.Timeout, "every": &u.Every}
	for _, key := range slices.Sorted(maps.Keys(s)) {
		var err error
		switch text := s[key]; {
		case !slices.Contains(client.UpstreamSettingNames, key):
			return u, fmt.Errorf("unknown setting %.40q; want one of %s", key, strings.Join(client.UpstreamSettingNames, ", "))
		case text == "":
		case key == "offline":
			u.Offline, err = strconv.ParseBool(text)
		case key == "limit":
			var size uint64
			size, err = humanize.ParseBytes(text)
			u.Limit = int64(min(size, 1<<62))
		case times[key] != nil:
			if *times[key], err = time.ParseDuration(text); err != nil {
				*times[key], err = units.ParsePositiveDuration(text)
			}
		}
		if err != nil {
			return u, fmt.Errorf("%s: %w", key, err)
		}
	}
	// Answers leave out the settings that have no effect.
	defaults := mirror.NewUpstream(e.Name)
	if len(u.Ahead) == 0 {
		u.Every = defaults.Every
	}
	if u.Offline {
		u.URL, u.Fresh, u.Timeout = "", defaults.Fresh, defaults.Timeout
	}
	return u, nil
}

func (p *planner) upstreams() changes {
	return section[upstream]{
		kind: "upstream", want: p.file.Upstreams, have: p.now.Upstreams, name: upstream.name, put: p.putUpstream,
		remove: func(c *Change, e upstream) error {
			queue(p, c, client.RemoveUpstream, client.UpstreamName{Name: e.Name})
			return nil
		},
	}.plan(p)
}

func (p *planner) putUpstream(c *Change, old *upstream, e upstream) error {
	u, err := e.parse()
	if err != nil {
		return err
	}
	call := client.AddUpstream
	if old != nil {
		was, err := old.parse()
		if err != nil {
			return err
		}
		if was.As != u.As {
			return errors.New("the setting as can't change, since the copies have that prefix; remove the upstream first")
		}
		if _, host, _ := strings.Cut(was.URL, "://"); host == u.URL { // the cluster has chosen the scheme
			u.URL = was.URL
		}
		compare(c, &was, u)
		call = client.SetUpstream
	}
	if !p.needsSecrets(c, e.PasswordFile) {
		return nil
	}
	if u.Password, err = e.PasswordFile.line(p.Dir); err != nil {
		return err
	}
	in := client.UpstreamRequest{Name: e.Name, Settings: client.UpstreamSettings{}, Password: u.Password}
	for _, key := range client.UpstreamSettingNames {
		in.Settings[key] = e.Settings[key] // an empty one gets its default
	}
	in.Settings["url"] = u.URL
	c.calls = append(c.calls, func(ctx context.Context) error {
		out, err := call.Do(ctx, p.client, in)
		if out.Failure != "" {
			p.Warn("the upstream " + out.Name + " fails: " + out.Failure)
		}
		return err
	})
	u.URL = withScheme(u.URL)
	return u.Check()
}

// withScheme puts https:// before a host.
func withScheme(address string) string {
	if address == "" || strings.Contains(address, "://") {
		return address
	}
	return "https://" + address
}

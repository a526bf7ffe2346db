package apply

import (
	"context"
	"fmt"
	"strings"

	"pier/api/client"
	"pier/images/mirror"
)

// upstream is an entry in the upstreams section of a file.
type upstream struct {
	Name         string                  `json:"name"`
	Settings     client.UpstreamSettings `json:"settings"`
	PasswordFile secret                  `json:"password_file"`
}

// name returns the normalized name under which the cluster stores the upstream. Any "user:password@" prefix is
// stripped, so that the credentials don't appear in the error message when parse rejects the entry.
func (e upstream) name() string {
	return mirror.NewUpstream(e.Name[strings.LastIndexByte(e.Name, '@')+1:]).Name
}

// parse returns the upstream that the entry describes, without its password.
func (e upstream) parse() (mirror.Upstream, error) {
	return mirror.NewUpstream(e.Name).WithSettings(e.Name, e.Settings, "")
}

// upstreams plans the changes to upstream registries.
func (p *planner) upstreams() changes {
	// Pruned upstreams are removed first, so they can't conflict with the entries of the file.
	kept := remaining(p, p.file.Upstreams, p.current.Upstreams, upstream.name)

	var planned mirror.Upstreams
	for _, entry := range p.current.Upstreams {
		if _, isKept := kept[entry.name()]; !isKept || p.file.Upstreams == nil {
			continue
		}

		u, err := entry.parse()
		if err != nil {
			p.errs = append(p.errs, fmt.Errorf("read the cluster's upstream %s: %w", entry.Name, err))
			return changes{}
		}
		planned = append(planned, u)
	}

	return section[upstream]{
		kind: "upstream",
		want: p.file.Upstreams,
		have: p.current.Upstreams,
		name: upstream.name,
		put: func(c *Change, _ *upstream, entry upstream) error {
			return p.putUpstream(c, &planned, entry)
		},
		remove: func(c *Change, entry upstream) error {
			queue(p, c, client.RemoveUpstream, client.UpstreamName{Name: entry.Name})
			return nil
		},
	}.plan(p)
}

// putUpstream plans the change for one entry. planned lists the upstreams that the cluster will have just before the
// change runs. putUpstream updates that list for the next entry.
func (p *planner) putUpstream(c *Change, planned *mirror.Upstreams, entry upstream) error {
	u, err := entry.parse()
	if err != nil {
		return err
	}

	call := client.AddUpstream
	if old, exists := planned.Named(u.Name); exists {
		// If the file gives no scheme, keep the scheme that the cluster has detected.
		if _, host, _ := strings.Cut(old.URL, "://"); host == u.URL {
			u.URL = old.URL
		}

		c.Details = differences(old.Settings(), u.Settings())
		call = client.SetUpstream
	}

	if !p.needsSecrets(c, entry.PasswordFile) {
		return nil
	}

	u.Password, err = entry.PasswordFile.line(p.Dir)
	if err != nil {
		return err
	}

	if err := planned.Admit(u); err != nil {
		return err
	}
	*planned = planned.With(u)

	// The request names every setting, so that any setting that the file omits is reset to its default.
	request := client.UpstreamRequest{Name: entry.Name, Settings: client.UpstreamSettings{}, Password: u.Password}
	for _, name := range client.UpstreamSettingNames {
		request.Settings[name] = entry.Settings[name]
	}
	request.Settings["url"] = u.URL

	c.calls = append(c.calls, func(ctx context.Context) error {
		result, err := call.Do(ctx, p.client, request)
		if result.Failure != "" {
			p.Warn("the upstream " + result.Name + " fails: " + result.Failure)
		}
		if result.RequiresSignatures {
			p.Warn(client.FallbackWarning(result.Name))
		}
		return err
	})

	return nil
}

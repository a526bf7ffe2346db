package apply

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"pier/api/client"
	"pier/images/mirror"
	"pier/internal/pattern"
)

// Upstream is an entry in the upstreams section of a file.
type Upstream struct {
	Name         string                  `json:"name"`
	Settings     client.UpstreamSettings `json:"settings"`
	PasswordFile SecretFile              `json:"password_file"`
}

// name returns the normalized name under which the cluster stores the upstream. Any "user:password@" prefix is
// stripped, so that the credentials don't appear in the error message when parse rejects the entry.
func (e Upstream) name() string {
	return mirror.NewUpstream(e.Name[strings.LastIndexByte(e.Name, '@')+1:]).Name
}

// parse returns the upstream that the entry describes, without its password.
func (e Upstream) parse() (mirror.Upstream, error) {
	return mirror.NewUpstream(e.Name).WithSettings(e.Name, e.Settings, "")
}

// upstreamPlanner plans the changes to upstreams. All of them are in stageSwitch, because an upstream both serves the
// names that it covers and protects them from pushes.
type upstreamPlanner struct {
	*planner
	stored mirror.Upstreams
	// settings holds each changed upstream as the file has it, and each pruned one as the cluster has it, by name.
	settings map[string]mirror.Upstream
	// steps holds the request for each of those upstreams.
	steps map[string]client.UpstreamStep
}

// upstreams plans the changes to upstream registries, which follow the given changes to policies.
func (p *planner) upstreams(ctx context.Context, policies []Change) []Change {
	if p.file.Upstreams == nil {
		return nil
	}

	up := upstreamPlanner{planner: p, settings: map[string]mirror.Upstream{}, steps: map[string]client.UpstreamStep{}}
	for _, entry := range p.current.Upstreams {
		u, err := entry.parse()
		if err != nil {
			p.errs = append(p.errs, fmt.Errorf("read the cluster's upstream %s: %w", entry.Name, err))
			return nil
		}
		up.stored = append(up.stored, u)
	}

	planned := section[Upstream]{
		kind:   "upstream",
		want:   p.file.Upstreams,
		have:   p.current.Upstreams,
		name:   Upstream.name,
		put:    up.put,
		remove: up.remove,
	}.plan(p)

	up.forecastExclusions(ctx, planned.put)

	ordered := up.order(planned)
	up.checkAtNode(ctx, ordered)

	if len(policies) > 0 && policies[0].stage == stageSwitch {
		return slices.Concat(up.restrictions(ordered), ordered)
	}
	return ordered
}

// restrictions returns the steps that stop the upstreams from serving what they won't serve in the end. They must run
// before the policies for those repositories are loosened.
func (p upstreamPlanner) restrictions(planned []Change) []Change {
	var steps []Change
	for _, c := range planned {
		old, exists := p.stored.Named(c.Name)

		both := allowedByBoth(old, p.settings[c.Name])
		if c.Action == actionRemove {
			both = mirror.Upstream{Allow: []string{placeholder}}
		}
		if !exists || (slices.Equal(both.Allow, old.Allow) && both.ServesPublic() == old.ServesPublic()) {
			continue
		}

		settings := client.UpstreamSettings{
			"allow":       strings.Join(both.Allow, " "),
			"also-public": strconv.FormatBool(both.AlsoPublic),
		}
		omitUnchangedSelection(settings, old, both)

		step := Change{Action: c.Action, Kind: c.Kind, Name: c.Name, Interim: true, stage: stageNarrow}
		p.queue(&step, client.SetUpstream, client.UpstreamRequest{Name: c.Name, Settings: settings})
		steps = append(steps, step)
	}
	return steps
}

// allowedByBoth returns the fields Allow and AlsoPublic for only those repositories that both upstreams allow.
func allowedByBoth(old, now mirror.Upstream) mirror.Upstream {
	switch {
	case slices.Contains(now.Allow, pattern.All):
		return old
	case slices.Contains(old.Allow, pattern.All):
		return now
	}

	both := mirror.Upstream{Allow: intersection(old.Allow, now.Allow)}
	servesPublic := old.ServesPublic() && now.ServesPublic()

	if len(both.Allow) > 0 {
		both.AlsoPublic = servesPublic
	} else if !servesPublic {
		both.Allow = []string{placeholder}
	}
	return both
}

// omitUnchangedSelection removes "allow" and "also-public" from a request if they stay empty. During a rolling upgrade,
// the nodes of the previous version would refuse them.
func omitUnchangedSelection(settings client.UpstreamSettings, old, now mirror.Upstream) {
	if len(old.Allow) == 0 && len(now.Allow) == 0 {
		delete(settings, "allow")
	}
	if !old.AlsoPublic && !now.AlsoPublic {
		delete(settings, "also-public")
	}
}

// order sorts the changes so that a repository name passes directly from its old upstream to its new one. The longest
// prefix wins, so long prefixes are added first and removed last. order rejects upstreams that conflict with others.
func (p upstreamPlanner) order(planned changes) []Change {
	depth := func(c Change) int {
		return len(strings.FieldsFunc(p.settings[c.Name].As, func(r rune) bool { return r == '/' }))
	}
	slices.SortStableFunc(planned.put, func(a, b Change) int { return cmp.Compare(depth(b), depth(a)) })
	slices.SortStableFunc(planned.removed, func(a, b Change) int { return cmp.Compare(depth(a), depth(b)) })

	all := slices.Clone(p.stored)
	var ordered, postponed []Change

	for _, change := range planned.put {
		// The conflict may be with an upstream that is about to be changed or removed.
		if all.Admit(p.settings[change.Name]) != nil {
			postponed = append(postponed, change)
			continue
		}
		all = all.With(p.settings[change.Name])
		ordered = append(ordered, change)
	}

	all = slices.DeleteFunc(all, func(u mirror.Upstream) bool { return p.steps[u.Name].Remove })
	ordered = append(ordered, planned.removed...)

	for _, change := range postponed {
		if err := all.Admit(p.settings[change.Name]); err != nil {
			p.reject(change, err)
			continue
		}
		all = all.With(p.settings[change.Name])
		ordered = append(ordered, change)
	}

	return ordered
}

// checkAtNode asks the node which changes it would refuse. That depends on its repositories and its network.
func (p upstreamPlanner) checkAtNode(ctx context.Context, ordered []Change) {
	if len(ordered) == 0 {
		return
	}

	var request client.UpstreamSteps
	for _, change := range ordered {
		request.Steps = append(request.Steps, p.steps[change.Name])
	}

	refusals, err := client.CheckUpstreams.Do(ctx, p.client, request)
	if err != nil {
		p.errs = append(p.errs, fmt.Errorf("check the upstreams: %w", err))
		return
	}

	for _, refusal := range refusals {
		p.errs = append(p.errs, fmt.Errorf("upstream %s: %s", refusal.Name, refusal.Reason))
	}
}

func (p upstreamPlanner) remove(c *Change, entry Upstream) error {
	c.stage = stageSwitch
	p.settings[c.Name], _ = p.stored.Named(c.Name)
	p.steps[c.Name] = client.UpstreamStep{Name: entry.Name, Remove: true}
	c.access.upstream = new(p.steps[c.Name])

	p.planner.queue(c, client.RemoveUpstream, client.UpstreamRemoval{Name: entry.Name})
	return nil
}

func (p upstreamPlanner) put(c *Change, _ *Upstream, entry Upstream) error {
	u, err := entry.parse()
	if err != nil {
		return err
	}

	call := client.AddUpstream
	old, exists := p.stored.Named(u.Name)

	if exists {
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

	hasSameLogin := u.URL == old.URL && u.User == old.User
	keepsPassword := hasSameLogin && p.keepsSecret(c, entry.PasswordFile)
	if !keepsPassword {
		u.Password, err = entry.PasswordFile.registryPassword(p.locateSecret)
		if err != nil {
			return err
		}
	}

	// The request names every setting, so that any setting that the file omits is reset to its default.
	request := client.UpstreamRequest{Name: entry.Name, Settings: client.UpstreamSettings{}, Password: u.Password}
	for _, name := range client.UpstreamSettingNames {
		request.Settings[name] = entry.Settings[name]
	}
	request.Settings["url"] = u.URL

	omitUnchangedSelection(request.Settings, old, u)

	if keepsPassword {
		// The settings are validated here too, and only the node knows the password.
		u.Password = "(stored)"
	}

	c.stage = stageSwitch
	p.settings[c.Name] = u
	p.steps[c.Name] = client.UpstreamStep{UpstreamRequest: request}
	c.access.upstream = new(request.Preview())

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

package apply

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"pier/api/client"
)

// maxFaults bounds the errors that Plan reports.
const maxFaults = 20

// Options say how to apply a file.
type Options struct {
	Dir         string // where relative paths of secret files begin
	Prune       bool   // remove the entries that the file's sections lack
	SendSecrets bool   // change all entries that have secret files
	// Remote says that the client uses a login, not a node's socket. Robot is the login's robot, if it names one.
	Remote bool
	Robot  string
	Warn   func(text string)
}

// The actions of changes.
const (
	actionAdd    = "add"
	actionChange = "change"
	actionRemove = "remove"
)

var signs = map[string]string{actionAdd: "+", actionChange: "~", actionRemove: "-"}

// Change adds, changes or removes one entry. Its exported fields have no secret.
type Change struct {
	Action  string   `json:"action"`
	Kind    string   `json:"kind"`
	Name    string   `json:"name"`
	Details []string `json:"details,omitempty"`
	calls   []func(context.Context) error
}

func (c Change) String() string {
	line := signs[c.Action] + " " + c.Kind + " " + c.Name
	if len(c.Details) > 0 {
		line += ": " + strings.Join(c.Details, ", ")
	}
	return line
}

// Run makes the change.
func (c Change) Run(ctx context.Context) error {
	for _, call := range c.calls {
		if err := call(ctx); err != nil {
			return fmt.Errorf("%s %s %s: %w", c.Action, c.Kind, c.Name, err)
		}
	}
	return nil
}

// planner compares a file with a cluster.
type planner struct {
	Options
	client *client.Client
	file   File
	now    cluster
	caller caller
	faults []error
}

// Plan checks a whole file, reads the secret files that are needed, and returns the changes in the order in which they
// must run. It changes nothing.
func Plan(ctx context.Context, c *client.Client, f File, o Options) ([]Change, error) {
	now, err := read(ctx, c)
	if err != nil {
		return nil, err
	}
	p := &planner{Options: o, client: c, file: f, now: now}
	p.caller = p.findCaller(ctx)
	robots, grants, trust, providers := p.robots(), p.grants(), p.trust(), p.providers()
	signers, policies, upstreams, hooks := p.signers(), p.policies(ctx), p.upstreams(), p.webhooks()
	replication := p.replication(ctx)
	if len(p.faults) > 0 {
		return nil, errors.Join(p.faults[:min(len(p.faults), maxFaults)]...)
	}
	return slices.Concat(
		replication, // first, since the cluster refuses it if too few nodes work
		robots.put, grants.put, trust.put, signers.put, policies.put, hooks.put,
		upstreams.removed, upstreams.put, // a new upstream may need the prefix of an old one
		hooks.removed, policies.removed, signers.removed, trust.removed, grants.removed, robots.removed,
		providers.put, providers.removed, // last, since a changed provider ends the logins of its users
	), nil
}

// section says how to compare and change the entries of one kind.
type section[T any] struct {
	kind       string
	want, have []T
	name       func(T) string
	// put checks an entry and fills in the change. old is nil for a new entry. If an entry exists and the change gets
	// no details, the change is dropped.
	put func(c *Change, old *T, entry T) error
	// remove fills in the change that prunes an entry. It can return errOwn.
	remove func(c *Change, old T) error
}

// errOwn says that an entry isn't pruned.
var errOwn = errors.New("your own right admin may depend on it")

type changes struct{ put, removed []Change }

func (s section[T]) plan(p *planner) (out changes) {
	fault := func(c Change, err error) {
		p.faults = append(p.faults, fmt.Errorf("%s %.200s: %w", c.Kind, c.Name, err))
	}
	have, wanted := map[string]*T{}, map[string]bool{}
	for _, old := range s.have {
		have[s.name(old)] = &old
	}
	for _, entry := range s.want {
		c := Change{Action: actionAdd, Kind: s.kind, Name: s.name(entry)}
		old := have[c.Name]
		if old != nil {
			c.Action = actionChange
		}
		if len(p.faults) >= maxFaults {
			return out
		} else if wanted[c.Name] {
			fault(c, errors.New("the file has it twice"))
		} else if err := s.put(&c, old, entry); err != nil {
			fault(c, err)
		} else if old == nil || len(c.Details) > 0 {
			out.put = append(out.put, c)
		}
		wanted[c.Name] = true
	}
	for _, old := range s.have {
		c := Change{Action: actionRemove, Kind: s.kind, Name: s.name(old)}
		if !p.Prune || s.want == nil || wanted[c.Name] {
			continue
		}
		if err := s.remove(&c, old); errors.Is(err, errOwn) {
			p.Warn(fmt.Sprintf("%s %s stays: %v", c.Kind, c.Name, err))
		} else if err != nil {
			fault(c, err)
		} else {
			out.removed = append(out.removed, c)
		}
	}
	return out
}

// compare adds the differences of an existing entry to a change.
func compare[T any](c *Change, old *T, entry T) {
	if old != nil {
		c.Details = append(c.Details, differences(*old, entry)...)
	}
}

// needsSecrets reports whether a change will run, and so needs its entry's secret file.
func (p *planner) needsSecrets(c *Change, file secret) bool {
	if p.SendSecrets && file != "" && c.Action == actionChange {
		c.Details = append(c.Details, "secrets are sent again")
	}
	return c.Action == actionAdd || len(c.Details) > 0
}

// queue adds a call to a change.
func queue[In, Out any](p *planner, c *Change, call client.Call[In, Out], in In) {
	c.calls = append(c.calls, func(ctx context.Context) error { return call.Run(ctx, p.client, in) })
}

// remaining returns the entries of a section after the changes, by name.
func remaining[T any](p *planner, want, have []T, name func(T) string) map[string]T {
	if p.Prune && want != nil {
		have = nil
	}
	out := map[string]T{}
	for _, entry := range slices.Concat(have, want) {
		out[name(entry)] = entry
	}
	return out
}

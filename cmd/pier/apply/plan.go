package apply

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/pattern"
)

// maxErrors is the maximum number of errors that Plan reports.
const maxErrors = 20

// Options controls how a file is applied.
type Options struct {
	// Namespace is the namespace to which the file applies. If it is empty, the file's own namespace key decides.
	Namespace pattern.Namespace
	// Dir is the directory against which the relative paths of secret files are resolved.
	Dir string
	// SecretDirs lists further directories in which secret files may lie.
	SecretDirs []string
	// Prune removes the cluster's entries that the file doesn't list. Sections that the file omits are never pruned.
	Prune bool
	// SendSecrets updates every entry that has a secret file, even if nothing else about the entry has changed.
	// Without it, an existing robot always keeps its secret.
	SendSecrets bool
	// Remote says that the client authenticates with credentials instead of using a node's control socket. Plan then
	// takes care not to remove the caller's own admin or owner permission.
	Remote bool
	// Robot is the name of the robot that the client logs in as, if that is known.
	Robot string
	// Warn shows a warning to the user. It must not be nil.
	Warn func(text string)
}

// These are the values of Change.Action.
const (
	actionAdd    = "add"
	actionChange = "change"
	actionRemove = "remove"
)

// signs maps each action to the symbol that marks it in the output.
var signs = map[string]string{actionAdd: "+", actionChange: "~", actionRemove: "-"}

// Change is a planned addition, update or removal of one entry in the cluster. Its exported fields contain no secrets,
// and are safe to print.
type Change struct {
	Action  string   `json:"action"`
	Kind    string   `json:"kind"`
	Name    string   `json:"name"`
	Details []string `json:"details,omitempty"`
	// Publishes is set if the change makes existing images public.
	Publishes bool `json:"publishes,omitempty"`
	// Interim marks a step that only narrows the entry. A later change gives the entry its final form.
	Interim bool `json:"-"`

	calls  []func(context.Context) error
	stage  stage
	access accessEdit
	// interim is the step that narrows the entry first, or nil if the change needs none.
	interim *Change
	// includesLater is set if the calls also make the changes of the following policies, which have no calls.
	includesLater bool
	// needsAccessControl is set if the cluster refuses the change while access control is off.
	needsAccessControl bool
	// affectsImages is set if the change deletes or blocks existing images.
	affectsImages bool
	// revokesLogins is set if the change revokes sessions and personal tokens, or stops logins that work now.
	revokesLogins bool
	// dropsKeys is set if the change takes keys away from a signer.
	dropsKeys bool
}

// String describes the change in one line, such as "~ policy team/**: keep_last 10 → 20".
func (c Change) String() string {
	line := signs[c.Action] + " " + c.Kind + " " + c.Name
	if len(c.Details) > 0 {
		line += ": " + strings.Join(c.Details, ", ")
	}
	return line
}

// Run carries out the change through the admin API. A change may take several calls, and Run stops at the first one
// that fails, without undoing the earlier ones.
func (c Change) Run(ctx context.Context) error {
	for _, call := range c.calls {
		err := call(ctx)
		if err != nil && c.includesLater {
			return fmt.Errorf("change the policies: %w", err)
		}
		if err != nil {
			return fmt.Errorf("%s %s %s: %w", c.Action, c.Kind, c.Name, err)
		}
	}
	return nil
}

// planner compares a file with the current configuration of a cluster, and collects the errors that it finds.
type planner struct {
	Options
	client  *client.Client
	file    File
	current cluster
	caller  caller
	errs    []error

	// needsRegistry is set if each webhook must name the registry's host, because the node has no default for it.
	needsRegistry bool
	// endingLists names the in-use lists whose owners the plan removes.
	endingLists []string
}

// Plan compares a file with the cluster, and returns the necessary changes in the order in which they must run. It
// validates the whole file and reads the secret files that the changes need, but doesn't modify the cluster.
//
// Plan fails if the cluster's configuration can't be read, or if the file has invalid entries. The error lists up to 20
// of those entries.
func Plan(ctx context.Context, c *client.Client, file File, opts Options) ([]Change, error) {
	scope, err := file.scope(opts.Namespace)
	if err != nil {
		return nil, err
	}
	opts.Namespace = scope

	current, err := read(ctx, c, scope)
	if err != nil {
		return nil, err
	}

	p := &planner{Options: opts, client: c, file: file, current: current}
	p.caller = p.findCaller(ctx)
	p.checkPatterns()
	p.resolveSigners()

	robots := p.robots()
	memberships := p.groups()
	grants := p.grants()
	trust := p.trust()
	providers := p.providers(ctx)

	// The forecasts of the policies depend on which in-use lists remain.
	if err := p.noteEndingLists(ctx, robots.removed, providers.removed); err != nil {
		return nil, err
	}

	signers := p.signers()
	p.forecastDroppedKeys(ctx, signers.put)
	policies := p.policies(ctx)
	allowlist := p.allowlist()
	upstreams := p.upstreams(ctx, policies)
	hooks := p.webhooks(ctx)
	replication := p.replication(ctx)
	limits := p.limits()
	descriptions := p.repositories(ctx)

	if len(p.errs) > 0 {
		return nil, errors.Join(p.errs[:min(len(p.errs), maxErrors)]...)
	}

	if p.Prune {
		for _, text := range current.omissions() {
			p.Warn("--prune keeps " + text)
		}
	}

	// This is the order within each stage.
	return inSafeOrder(slices.Concat(
		// The replication settings come first, because the cluster refuses them if too few nodes are healthy.
		replication, limits,
		// Removing a robot also removes its grants and trust rules, so their own changes must come before that.
		grants.removed, trust.removed, trust.put, robots.removed,
		providers.removed, hooks.removed, signers.removed, allowlist.removed,
		// An entry is added before the entries that refer to it.
		robots.put, memberships, signers.put, policies, upstreams, hooks.put, providers.put, grants.put, descriptions,
		allowlist.put,
	)), nil
}

// section describes how to compare and change one kind of entry, such as robots or policies.
type section[T any] struct {
	kind string
	// want lists the file's entries, and have lists the cluster's entries. want is nil if the file omits the section.
	want, have []T
	// taken lists the entries outside the file's scope whose names the file can't use.
	taken []T
	// limit is the maximum number of entries in the file's scope, or 0 if there is no such limit.
	limit int
	// name returns the key by which an entry in the file is matched with an entry in the cluster.
	name func(T) string
	// put validates an entry from the file, and adds the API calls and the details to c. old is the cluster's entry, or
	// nil if there is none. An existing entry counts as unchanged if put adds no details.
	put func(c *Change, old *T, entry T) error
	// remove adds to c the API calls that prune an entry. If remove returns a keepError, the entry is kept and the
	// user gets a warning.
	remove func(c *Change, old T) error
}

// keepError is the reason why an entry must not be pruned.
type keepError string

func (e keepError) Error() string { return string(e) }

const (
	errLockout      keepError = "your own admin permission may depend on this entry"
	errOwnerLockout keepError = "your own owner permission may depend on this entry"
	errNotDelegated keepError = "an administrator made it; remove it with `pier access revoke`"
)

var errTaken = errors.New("an entry with this name belongs to another namespace or to the administrators; " +
	"change it in their file, or choose another name")

// changes holds the planned changes for one section: additions and updates in put, and removals in removed.
type changes struct{ put, removed []Change }

// plan returns the changes for the section, and records its invalid entries in the planner.
func (s section[T]) plan(p *planner) changes {
	existing := map[string]*T{}
	for _, old := range s.have {
		existing[s.name(old)] = &old
	}

	var planned changes
	wanted := map[string]bool{}

	for _, entry := range s.want {
		if len(p.errs) >= maxErrors {
			return planned
		}

		change := Change{Action: actionAdd, Kind: s.kind, Name: s.name(entry)}
		if wanted[change.Name] {
			p.reject(change, errors.New("the file lists this entry twice"))
			continue
		}
		wanted[change.Name] = true

		if slices.ContainsFunc(s.taken, func(other T) bool { return s.name(other) == change.Name }) {
			p.reject(change, errTaken)
			continue
		}

		old := existing[change.Name]
		if old != nil {
			change.Action = actionChange
		}

		if err := s.put(&change, old, entry); err != nil {
			p.reject(change, err)
			continue
		}

		if old == nil || len(change.Details) > 0 {
			planned.put = append(planned.put, change)
		}
	}

	if p.Prune && s.want != nil {
		planned.removed = s.prune(p, wanted)
	}

	s.checkPlan(p, planned)
	return planned
}

// checkPlan rejects the changes that are valid in themselves, but that the cluster would refuse in its present state.
func (s section[T]) checkPlan(p *planner, planned changes) {
	holder := "a cluster"
	if p.Namespace != "" {
		holder = "a namespace"
	}

	count := len(s.have)
	for _, change := range planned.removed {
		if change.stage == stageNarrow {
			count--
		}
	}

	for _, change := range planned.put {
		if change.Action != actionAdd {
			continue
		}

		count++
		if s.limit > 0 && count > s.limit {
			p.reject(change, fmt.Errorf("%s can have at most %d such entries; remove some first", holder, s.limit))
		}
	}

	for _, change := range slices.Concat(planned.put, planned.removed) {
		if change.needsAccessControl && !p.current.access.On {
			p.reject(change, errors.New("access control is off, so this change would have no effect; "+
				"add the first user with `pier user add NAME`, or run `pier access enable`"))
		}
	}
}

// checkStorable returns an error if the settings of an entry don't fit into the replicated state.
func checkStorable(c *Change, settings any) error {
	body, err := json.Marshal(settings)
	if err != nil {
		return err
	}
	return fsm.Document{Kind: c.Kind, Name: c.Name, Body: body}.Check()
}

// prune returns the changes that remove the cluster's entries whose names aren't in wanted.
func (s section[T]) prune(p *planner, wanted map[string]bool) []Change {
	var removals []Change
	for _, old := range s.have {
		change := Change{Action: actionRemove, Kind: s.kind, Name: s.name(old)}
		if wanted[change.Name] {
			continue
		}

		err := s.remove(&change, old)
		switch {
		case errors.As(err, new(keepError)):
			p.Warn(fmt.Sprintf("%s %s stays: %v", change.Kind, change.Name, err))
		case err != nil:
			p.reject(change, err)
		default:
			removals = append(removals, change)
		}
	}

	return removals
}

// reject records why a change is invalid, which makes Plan fail.
func (p *planner) reject(c Change, err error) {
	p.errs = append(p.errs, fmt.Errorf("%s %.200s: %w", c.Kind, c.Name, err))
}

// compare adds the differences between old and entry to the details of c. It does nothing if old is nil.
func (c *Change) compare[T any](old *T, entry T) {
	if old != nil {
		c.Details = append(c.Details, differences(*old, entry)...)
	}
}

// needsSecrets reports whether a change will run, in which case the entry's secret file must be read. If SendSecrets is
// set and an existing entry has a secret file, needsSecrets first adds a detail to the change, which forces the change
// to run.
func (p *planner) needsSecrets(c *Change, file SecretFile) bool {
	if p.SendSecrets && file != "" && c.Action == actionChange {
		c.Details = append(c.Details, "secrets are sent again")
	}
	return c.Action == actionAdd || len(c.Details) > 0
}

// queue adds an admin API call to a change. The request isn't sent until the change runs.
func (p *planner) queue[In, Out any](c *Change, call client.Call[In, Out], request In) {
	c.calls = append(c.calls, func(ctx context.Context) error {
		return call.Run(ctx, p.client, request)
	})
}

// remaining returns the entries that a section will have once the file is applied, keyed by name.
func (p *planner) remaining[T any](want, have []T, name func(T) string) map[string]T {
	if p.Prune && want != nil {
		have = nil
	}

	entries := map[string]T{}
	for _, entry := range slices.Concat(have, want) {
		entries[name(entry)] = entry
	}

	return entries
}

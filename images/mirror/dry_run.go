package mirror

import "context"

// DryRun validates a series of changes to upstreams without storing them. Each change is checked as if the valid
// changes before it had been made. A DryRun isn't safe for concurrent use.
type DryRun struct {
	m   *Mirror
	all Upstreams
}

// DryRun starts a dry run from the upstreams in this node's state.
func (m *Mirror) DryRun() *DryRun {
	return &DryRun{m: m, all: m.Upstreams()}
}

// Put returns the error with which adding or changing an upstream would be refused. Its arguments are those of
// Upstream.WithSettings.
func (d *DryRun) Put(ctx context.Context, typedName string, settings map[string]string, password string) error {
	old := NewUpstream(typedName)
	if stored, exists := d.all.Named(old.Name); exists {
		old = stored
	}

	u, err := old.WithSettings(typedName, settings, password)
	if err != nil {
		return err
	}

	u, err = d.m.completeIfMoved(ctx, old, u)
	if err != nil {
		return err
	}

	if _, err := d.m.checkedDocument(d.all, u); err != nil {
		return err
	}

	d.all = d.all.With(u)
	return nil
}

// Remove returns the error with which Mirror.Remove would refuse to remove an upstream.
func (d *DryRun) Remove(name string) error {
	u, exists := d.all.Named(name)
	if !exists {
		return ErrUnknown
	}

	updates, err := d.m.Updates.List(name)
	if err != nil {
		return err
	}

	if err := d.m.checkRemoval(d.all, u, len(updates)); err != nil {
		return err
	}

	d.all = d.all.Without(name)
	return nil
}

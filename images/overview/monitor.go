package overview

import (
	"context"
	"time"

	"pier/internal/model"
	"pier/internal/oci"
)

const (
	// monitorDelayPerTag and maxMonitorDelay determine how long Monitor reuses a result after the state has changed.
	// Counting takes longer in a large registry, and must not be repeated for every scrape of the metrics.
	monitorDelayPerTag = 2 * time.Millisecond
	maxMonitorDelay    = 5 * time.Minute
)

// monitored is a cached result of Monitor.
type monitored struct {
	tally   Tally
	index   uint64
	expires time.Time
}

// Monitor returns the counts of the whole registry for metrics and checks. They may be five minutes old. Unless `pier
// scan run` has attached something, Monitor counts nothing and returns a zero Tally. It fails if the state can't be
// read.
func (o *Overview) Monitor(ctx context.Context) (Tally, error) {
	index := o.state.AppliedIndex()
	if last := o.monitored.Load(); last != nil {
		isFinal := last.index == index && last.tally.Counting == 0
		if isFinal || time.Now().Before(last.expires) {
			return last.tally, nil
		}
	}

	size, err := o.state.Counts()
	if err != nil {
		return Tally{}, err
	}

	tally, err := o.countIfScanned(ctx)
	if err != nil {
		return Tally{}, err
	}

	delay := min(time.Duration(size.Tags)*monitorDelayPerTag, maxMonitorDelay).Truncate(time.Second)
	o.monitored.Store(&monitored{tally: tally, index: index, expires: time.Now().Add(delay)})
	return tally, nil
}

func (o *Overview) countIfScanned(ctx context.Context) (Tally, error) {
	mayBeScanned, err := o.state.ReferrersMention(model.AnnotationScanRole)
	if err != nil || !mayBeScanned {
		return Tally{}, err
	}

	var names []oci.Repo
	for name, err := range o.state.AllRepositories("", "") {
		if err != nil {
			return Tally{}, err
		}
		names = append(names, name)
	}

	view, err := o.view(ctx, names, func(oci.Repo) bool { return true })
	if err != nil {
		return Tally{}, err
	}
	return view.Total(), nil
}

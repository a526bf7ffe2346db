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

// Monitor returns the counts of the whole registry for metrics and checks. They may be five minutes old. In a registry
// without signs of scans, Monitor counts nothing and returns a zero Tally. It fails if the state can't be read.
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
	mayBeScanned, err := o.mayHaveScans()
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

	view, err := o.view(ctx, names, true, func(oci.Repo) bool { return true })
	if err != nil {
		return Tally{}, err
	}
	return view.Total(), nil
}

// mayHaveScans reports whether any referrer looks like a scan report. The attestations of cosign 2 aren't referrers,
// and are costly to rule out. They matter most for the images in use, so any in-use list counts too.
func (o *Overview) mayHaveScans() (bool, error) {
	inputs, err := o.currentInputs()
	if err != nil {
		return false, err
	}
	if len(inputs.lists) > 0 {
		return true, nil
	}

	return o.state.ReferrersMention(model.AnnotationScanRole, "sarif", "grype", "trivy", "vuln", "cyclonedx")
}

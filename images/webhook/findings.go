package webhook

import (
	"slices"
	"strings"
	"time"

	"pier/fsm"
	"pier/internal/model"
	"pier/internal/oci"
)

// WantsFindings reports whether the webhook subscribes to new findings.
func (w Webhook) WantsFindings() bool { return slices.Contains(w.Types, fsm.EventVulnerable) }

// filtersFindings reports whether the webhook has a setting that applies only to new findings.
func (w Webhook) filtersFindings() bool { return w.Severity != "" || w.InUse }

// checkFindings returns a *model.SettingError if the settings for new findings are invalid, or would have no effect.
func (w Webhook) checkFindings() error {
	const advice = "applies only to the event type " + fsm.EventVulnerable + "; add that type"

	switch {
	case w.Severity != "" && !slices.Contains(fsm.Severities, w.Severity):
		return model.InvalidSetting("severity", "%.40q is unknown; want one of %s",
			w.Severity, strings.Join(fsm.Severities, ", "))
	case w.Severity != "" && !w.WantsFindings():
		return model.InvalidSetting("severity", advice)
	case w.InUse && !w.WantsFindings():
		return model.InvalidSetting("in_use", advice)
	}
	return nil
}

// noteSubscription sets Subscribed when a webhook begins to want findings, and clears it when that ends. The time comes
// from the state, as the push times do with which it is compared.
func (w *Webhook) noteSubscription(state *fsm.State) (err error) {
	if !w.WantsFindings() {
		w.Subscribed = time.Time{}
	} else if w.Subscribed.IsZero() {
		w.Subscribed, err = state.Time()
	}
	return err
}

// selectFindings reports whether the webhook wants an event's findings, and returns those that are severe enough.
func (w Webhook) selectFindings(all fsm.NewFindings) (*fsm.NewFindings, bool) {
	// The first scan of an old image finds what has been there all along, and a registry can have thousands of those.
	isBacklog := all.IsFirstScan && !fsm.FromMillis(all.ImagePushed).After(w.Subscribed)
	if isBacklog || (w.InUse && len(all.Places) == 0) {
		return nil, false
	}

	selected, hasAny := all.AtLeast(w.Severity)
	return &selected, hasAny
}

// pageOf returns the address of the image that an event is about, in the web UI of the registry with the given URL.
func pageOf(registry string, e fsm.Event) string {
	return registry + "/-/r/" + string(e.Repo) + "@" + string(e.Digest)
}

// findingsData is the form of fsm.NewFindings in CloudEvents and in Harbor's format.
type findingsData struct {
	Severity  string         `json:"severity"`
	New       map[string]int `json:"new"`
	Total     map[string]int `json:"total"`
	Worst     []findingData  `json:"worst"`
	Tags      []oci.Tag      `json:"tags,omitempty"`
	MoreTags  bool           `json:"more_tags,omitempty"`
	Platform  string         `json:"platform,omitempty"`
	InUse     []string       `json:"in_use,omitempty"`
	MoreInUse bool           `json:"more_in_use,omitempty"`
	FirstScan bool           `json:"first_scan,omitempty"`
	Scanner   string         `json:"scanner,omitempty"`
	Report    string         `json:"report"`
	URL       string         `json:"url"`
}

type findingData struct {
	ID       string `json:"id"`
	Severity string `json:"severity"`
	Previous string `json:"previous_severity,omitempty"`
	Package  string `json:"package,omitempty"`
	Version  string `json:"version,omitempty"`
	Fixed    string `json:"fixed,omitempty"`

	NewlyFixable bool `json:"newly_fixable,omitempty"`
}

// findingsOf returns nil for an event without findings.
func findingsOf(registry string, e fsm.Event) *findingsData {
	f := e.Findings
	if f == nil {
		return nil
	}

	data := &findingsData{
		Severity:  f.New.Worst(),
		New:       f.New.ByName(),
		Total:     f.Total.ByName(),
		Tags:      f.Tags,
		MoreTags:  f.MoreTags,
		Platform:  f.Platform,
		InUse:     f.Places,
		MoreInUse: f.MorePlaces,
		FirstScan: f.IsFirstScan,
		Scanner:   f.Tool,
		Report:    f.Report.String(),
		URL:       pageOf(registry, e),
	}
	for _, finding := range f.Worst {
		data.Worst = append(data.Worst, findingData{
			ID:           finding.ID,
			Severity:     finding.Severity,
			Previous:     finding.Previous,
			Package:      finding.Package,
			Version:      finding.Version,
			Fixed:        finding.Fixed,
			NewlyFixable: finding.IsNewlyFixable(),
		})
	}
	return data
}

// harborReportType is the key under which Harbor's receivers look for the summary of a scan.
const harborReportType = "application/vnd.security.vulnerability.report; version=1.1"

// harborScanOverview summarizes the whole report of an event, as Harbor does when a scan has completed.
func harborScanOverview(e fsm.Event) object {
	f := e.Findings
	capitalize := func(name string) string { return strings.ToUpper(name[:1]) + name[1:] }

	counts := make(map[string]int)
	for severity, count := range f.Total.ByName() {
		counts[capitalize(severity)] = count
	}

	return object{harborReportType: object{
		"report_id":        f.Report,
		"scan_status":      "Success",
		"complete_percent": 100,
		"end_time":         e.Time.UTC(),
		"scanner":          object{"name": f.Tool},
		"severity":         capitalize(f.Total.Worst()),
		"summary":          object{"total": f.Total.Sum(), "fixable": f.Fixable, "summary": counts},
	}}
}

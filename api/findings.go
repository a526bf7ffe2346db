package api

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"pier/api/admin"
	"pier/api/client"
)

// firstCheckDelay gives a node time to find its cluster before it looks for problems.
const firstCheckDelay = 20 * time.Second

// refreshFindings runs the checks of `pier doctor` regularly until ctx is canceled, and logs when a problem begins or
// ends. Only the metrics show warnings, so the costly checks for warnings start with the first scrape.
func (a *API) refreshFindings(ctx context.Context) {
	var coverage admin.Coverage
	problems := problemLog{logger: a.cfg.Logger}
	firstScrape := a.metrics.scraped

	for pause := firstCheckDelay; ; pause = checkInterval {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		case <-firstScrape:
			firstScrape = nil
			coverage.AllWarnings = true
		}

		// The leader checks the cluster, or else each voter does. Whoever has logged a problem follows it to its end.
		stats := a.cfg.NodeStats()
		standsIn := stats.RaftRole == "voter" && !stats.HasLeader
		followsUp := coverage.Cluster && len(problems.open) > 0
		coverage.Cluster = stats.RaftRole == "leader" || standsIn || followsUp

		findings := a.admin.Doctor.Unattended(ctx, coverage)
		if ctx.Err() != nil || a.stopping.Load() {
			return // A node that is stopping would report its own departure as problems.
		}
		problems.update(ctx, findings)
	}
}

// problemLog logs when problems begin and end. A problem stays the same while only its message changes, because
// messages contain changing numbers.
type problemLog struct {
	logger *slog.Logger
	open   map[problemID]openProblem
}

type problemID struct {
	node  string
	check client.CheckName
}

type openProblem struct {
	since    time.Time
	critical bool
}

// update compares the findings with those of the previous call, and logs the differences.
func (l *problemLog) update(ctx context.Context, findings []client.Finding) {
	if l.open == nil {
		l.open = make(map[problemID]openProblem)
	}

	found := make(map[problemID]bool)
	for _, finding := range findings {
		if finding.Level == client.LevelProblem {
			id := problemID{node: finding.Node, check: finding.Check}
			found[id] = true
			l.begin(ctx, id, finding)
		}
	}

	for id, problem := range l.open {
		if found[id] || isSilent(id.node, findings) {
			continue
		}

		lasted := time.Since(problem.since).Round(time.Second)
		l.logger.Info("a problem has ended", "member", id.node, "check", string(id.check), "lasted", lasted)
		delete(l.open, id)
	}
}

// begin logs a problem if it is new, or has become critical.
func (l *problemLog) begin(ctx context.Context, id problemID, finding client.Finding) {
	problem, isOpen := l.open[id]
	if isOpen && (problem.critical || !finding.Critical) {
		return
	}

	if !isOpen {
		problem.since = time.Now()
	}
	problem.critical = finding.Critical
	l.open[id] = problem

	level := slog.LevelWarn
	if finding.Critical {
		level = slog.LevelError
	}
	l.logger.Log(ctx, level, "a problem has begun",
		"member", id.node, "check", string(id.check), "problem", finding.Message, "remedy", finding.Remedy)
}

// isSilent reports whether a node has findings, but has passed no check. Such a node hasn't responded, so its earlier
// problems may still exist.
func isSilent(node string, findings []client.Finding) bool {
	hasFindings := slices.ContainsFunc(findings, func(f client.Finding) bool { return f.Node == node })
	hasPassed := slices.ContainsFunc(findings, func(f client.Finding) bool {
		return f.Node == node && f.Level == client.LevelOK
	})
	return hasFindings && !hasPassed
}

// collectFindings exports the findings of the previous run, so a scrape never waits for the checks.
func (a *API) collectFindings(out metricWriter) {
	select {
	case a.metrics.scraped <- struct{}{}:
	default:
	}

	type labels struct{ node, check, level string }
	counts := make(map[labels]float64)
	critical := make(map[labels]float64)
	for _, finding := range a.admin.Doctor.Latest() {
		// Export only the check's kind. Its subject may be a private name, and the metrics may be public.
		key := labels{node: finding.Node, check: string(finding.Check.Kind()), level: finding.Level}

		counts[key]++
		if finding.Critical {
			critical[key]++
		}
	}

	for key, count := range counts {
		series := out.with("node", key.node).with("check", key.check).with("level", key.level)
		series.gauge("pier_doctor_findings", count, "Findings of `pier doctor`, by node, check and level.")
	}

	for key, count := range critical {
		series := out.with("node", key.node).with("check", key.check)
		series.gauge("pier_doctor_critical_findings", count,
			"Those problems among the findings that make pushes or pulls fail, or that have lost data.")
	}
}

//go:build e2e

package incidents

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
)

// scrapeInterval is the interval that the monitoring guide configures.
const scrapeInterval = 30 * time.Second

var (
	sampleLine = regexp.MustCompile(`(?m)^(pier_\w+)(?:\{(.*)\})? (\S+)$`)
	alertMatch = regexp.MustCompile(`alertname="(\w+)"[^}]*severity="(\w+)"`)
)

// samples holds what Prometheus would have stored.
type samples struct {
	start time.Time
	// scrapes has the value of each series, for each round of scrapes since start.
	scrapes []map[string]float64
}

func (s *samples) nextScrape() time.Time {
	return s.start.Add(time.Duration(len(s.scrapes)) * scrapeInterval)
}

// add records one round of scrapes, by the nodes' names. An empty page stands for a failed scrape.
func (s *samples) add(pages map[string]string) {
	values := make(map[string]float64)
	for node, page := range pages {
		target := fmt.Sprintf(`job="pier",instance=%q`, node)
		values["up{"+target+"}"] = float64(min(len(page), 1))

		for _, match := range sampleLine.FindAllStringSubmatch(page, -1) {
			name, labels := match[1], match[2]
			if isHistogram := strings.HasSuffix(name, "_bucket"); isHistogram {
				continue
			}

			value, _ := strconv.ParseFloat(match[3], 64)
			if strings.HasSuffix(name, "_timestamp_seconds") {
				value -= float64(s.start.Unix()) // The clock of promtool starts at zero.
			}
			values[name+"{"+target+","+labels+"}"] = value
		}
	}

	s.scrapes = append(s.scrapes, values)
}

// object is a part of promtool's input.
type object = map[string]any

// series returns all samples in promtool's notation.
func (s *samples) series() []object {
	all := make(map[string]float64)
	for _, scrape := range s.scrapes {
		maps.Copy(all, scrape)
	}

	var series []object
	for name := range all {
		var values []string
		for _, scrape := range s.scrapes {
			if value, ok := scrape[name]; ok {
				values = append(values, fmt.Sprintf("%f", value))
			} else {
				values = append(values, "stale")
			}
		}
		series = append(series, object{"series": name, "values": strings.Join(values, " ")})
	}

	return series
}

// alerts evaluates the shipped rules up to a time, and then a query about their alerts. It returns the severities by
// the alerts' names.
func (s *samples) alerts(t *testing.T, query string, at time.Time) map[string]string {
	t.Helper()

	rules, err := filepath.Abs("../../../deploy/monitoring/alerts.yaml")
	if err != nil {
		t.Fatal(err)
	}

	// The input expects no result, so that promtool prints the real one.
	question := object{"expr": query, "eval_time": at.Sub(s.start).Truncate(time.Second).String()}
	input, err := json.Marshal(object{
		"rule_files":          []string{rules},
		"evaluation_interval": scrapeInterval.String(),
		"tests": []object{{
			"interval":         scrapeInterval.String(),
			"input_series":     s.series(),
			"promql_expr_test": []object{question},
		}},
	})
	if err != nil {
		t.Fatal(err)
	}

	path := filepath.Join(t.TempDir(), "input.yaml")
	if err := os.WriteFile(path, input, 0o600); err != nil {
		t.Fatal(err)
	}

	output, err := exec.Command("promtool", "test", "rules", path).CombinedOutput()
	_, result, hasResult := strings.Cut(string(output), "got:")
	if err != nil && !hasResult {
		t.Fatalf("promtool failed: %v\n%s", err, output)
	}

	severities := make(map[string]string)
	for _, match := range alertMatch.FindAllStringSubmatch(result, -1) {
		severities[match[1]] = match[2]
	}
	return severities
}

package main

import (
	"bytes"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
)

const (
	suiteModule  = "github.com/opencontainers/distribution-spec/conformance"
	suiteVersion = "v0.0.0-20260831232431-97274622c111"
)

// suite is the built official program, and the directory of this run for data and reports.
type suite struct {
	program string
	runDir  string
}

// buildSuite builds the official suite, unless this version of it was built before.
func buildSuite(ctx context.Context, work string) (suite, error) {
	dir := filepath.Join(work, "conformance", suiteVersion)
	s := suite{program: filepath.Join(dir, "conformance")}
	if _, err := os.Stat(s.program); err == nil {
		return s, nil
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return s, fmt.Errorf("make the suite's directory: %w", err)
	}
	return s, command(ctx, []string{"GOBIN=" + dir, "GOFLAGS="}, "go", "install", suiteModule+"@"+suiteVersion)
}

func command(ctx context.Context, env []string, name string, args ...string) error {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s %s: %w", name, strings.Join(args, " "), err)
	}
	return nil
}

// runConfig is one run of the suite.
type runConfig struct {
	name          string // of the scenario, for reports
	version       string // of the spec
	registry      string // host:port
	round         int    // makes the repositories of repeated runs different
	env           []string
	accessControl bool // access control is on
}

// once runs the suite once and checks its report.
func (s suite) once(ctx context.Context, r runConfig) error {
	results := filepath.Join(s.runDir, r.name+"-"+r.version)
	if err := os.MkdirAll(results, 0o755); err != nil {
		return fmt.Errorf("make the report's directory: %w", err)
	}
	repo := fmt.Sprintf("conformance/%s-%s-%d", r.name, strings.ReplaceAll(r.version, ".", "-"), r.round)
	cmd := exec.CommandContext(ctx, s.program)
	cmd.Dir = results
	cmd.Env = append(plainEnvironment(),
		"OCI_REGISTRY="+r.registry, "OCI_TLS=disabled", "OCI_VERSION="+r.version, "OCI_RESULTS_DIR="+results,
		"OCI_REPO1="+repo+"/one", "OCI_REPO2="+repo+"/two",
		// Some of these are off by default in version 1.1 of the spec.
		"OCI_API_BLOBS_UPLOAD_CANCEL=true", "OCI_API_MANIFESTS_TAG_PARAM=true",
		"OCI_API_BLOBS_DIGEST_HEADER=true", "OCI_API_MANIFESTS_DIGEST_HEADER=true")
	cmd.Env = append(cmd.Env, r.env...)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	began := time.Now()
	runErr := cmd.Run()
	if err := os.WriteFile(filepath.Join(results, "output.txt"), out.Bytes(), 0o644); err != nil {
		return fmt.Errorf("keep the suite's output: %w", err)
	}
	v, err := readReport(filepath.Join(results, "junit.xml"), r.accessControl)
	err = errors.Join(err, checkSummary(filepath.Join(results, "results.yaml"), r.accessControl))
	skipped := v.skipped + v.expectedSkips
	fmt.Printf("%-6s %-4s round %-3d %4d passed, %d failed, %d skipped, %d disabled  %.1f s\n",
		r.name, r.version, r.round, v.passed, v.failed, skipped, v.disabled, time.Since(began).Seconds())
	for i, f := range v.problems {
		if i == maxShown {
			fmt.Printf("    and %d more\n", len(v.problems)-maxShown)
			break
		}
		fmt.Println("   ", strings.ReplaceAll(f, "\n", " | "))
	}
	if err := errors.Join(runErr, err); err != nil {
		return fmt.Errorf("%s, version %s (report: %s): %w", r.name, r.version, results, err)
	}
	return nil
}

// plainEnvironment returns the environment without the suite's variables, which could disable tests.
func plainEnvironment() []string {
	var env []string
	for _, v := range os.Environ() {
		if !strings.HasPrefix(v, "OCI_") {
			env = append(env, v)
		}
	}
	return env
}

// outcome is what a report says.
type outcome struct {
	passed, failed, skipped, disabled int
	expectedSkips                     int // skipped because a token is valid for only one repository
	problems                          []string
}

type junitReport struct {
	Tests    int `xml:"tests,attr"`
	Failures int `xml:"failures,attr"`
	Errors   int `xml:"errors,attr"`
	Skipped  int `xml:"skipped,attr"`
	Disabled int `xml:"disabled,attr"`
	Cases    []struct {
		Name   string `xml:"name,attr"`
		Status string `xml:"status,attr"`
		Out    string `xml:"system-out"`
	} `xml:"testsuite>testcase"`
}

// maxShown is how many faults are printed at most. The report has all of them.
const maxShown = 20

// minimumTests detects a broken run: the suite has many more tests, and a broken run reports far fewer.
const minimumTests = 300

// anonymousMountTest is part of the names of tests that mount a blob without naming its repository. With access control, the
// suite's token is valid for one repository only, so Pier can't take the blob from another one. It answers 202, which
// the spec allows, and the suite skips these tests.
const anonymousMountTest = "mount anonymous"

// readReport reads the report. It returns an error unless everything ran and passed.
func readReport(path string, closed bool) (outcome, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return outcome{}, fmt.Errorf("the suite left no report: %w", err)
	}
	var report junitReport
	if err := xml.Unmarshal(data, &report); err != nil {
		return outcome{}, fmt.Errorf("read the suite's report: %w", err)
	}
	v := outcome{failed: report.Failures + report.Errors, skipped: report.Skipped, disabled: report.Disabled}
	v.passed = report.Tests - v.failed - v.skipped - v.disabled
	for _, c := range report.Cases {
		if closed && c.Status == "skipped" && strings.Contains(c.Name, anonymousMountTest) {
			v.skipped--
			v.expectedSkips++
		} else if c.Status != "passed" {
			v.problems = append(v.problems, fmt.Sprintf("%s: %s: %s", c.Status, c.Name, strings.TrimSpace(c.Out)))
		}
	}
	switch {
	case v.failed+v.skipped+v.disabled > 0 || len(v.problems) > 0:
		return v, fmt.Errorf("%d failed, %d skipped, %d disabled", v.failed, v.skipped, v.disabled)
	case v.passed < minimumTests:
		return v, fmt.Errorf("only %d tests ran", v.passed)
	case closed && v.expectedSkips == 0:
		return v, errors.New("a blob was mounted from a repository that the token isn't valid for")
	}
	return v, nil
}

const (
	// summaryAPIs and summaryData are the numbers of lines in the suite's summary if everything was tested.
	summaryAPIs = 28
	summaryData = 24
	// sparseLine is the line for manifests that refer to content that was not pushed. The spec lets a registry refuse them,
	// and Pier does (see the tests of api). The suite skips them by default in every version.
	sparseLine = "Sparse Manifests"
	// anonymousMountLine is the summary's line for the tests that narrow describes.
	anonymousMountLine = "Blob anonymous mount"
)

// checkSummary checks the summary's result for each API and each kind of data. Only the summary shows what was
// disabled: the test report doesn't list tests that never ran.
func checkSummary(path string, closed bool) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("the suite left no summary: %w", err)
	}
	var summary struct{ APIs, Data map[string]string }
	if err := yaml.Unmarshal(data, &summary); err != nil {
		return fmt.Errorf("read the suite's summary: %w", err)
	}
	var faults []string
	for _, part := range []map[string]string{summary.APIs, summary.Data} {
		for name, status := range part {
			if status != "Pass" && name != sparseLine && !(closed && name == anonymousMountLine && status == "Skip") {
				faults = append(faults, name+": "+status)
			}
		}
	}
	slices.Sort(faults)
	switch {
	case len(faults) > 0:
		return errors.New(strings.Join(faults, ", "))
	case len(summary.APIs) < summaryAPIs || len(summary.Data) < summaryData:
		return fmt.Errorf("only %d APIs and %d kinds of data were tested", len(summary.APIs), len(summary.Data))
	}
	return nil
}

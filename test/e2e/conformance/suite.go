package main

import (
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

// suite is the compiled conformance suite.
type suite struct {
	program string
	// runDir holds the nodes' data and the reports of this run.
	runDir string
}

// buildSuite installs the pinned version of the suite below workDir, unless it is already there.
func buildSuite(ctx context.Context, workDir string) (suite, error) {
	dir := filepath.Join(workDir, "conformance", suiteVersion)
	s := suite{program: filepath.Join(dir, "conformance")}
	if _, err := os.Stat(s.program); err == nil {
		return s, nil
	}

	if err := os.MkdirAll(dir, 0o755); err != nil {
		return s, fmt.Errorf("create the suite's directory: %w", err)
	}

	env := []string{"GOBIN=" + dir, "GOFLAGS=-trimpath"}
	return s, command(ctx, env, "go", "install", suiteModule+"@"+suiteVersion)
}

func command(ctx context.Context, env []string, name string, args ...string) error {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr

	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s %s: %w", name, strings.Join(args, " "), err)
	}
	return nil
}

// runConfig describes one run of the suite.
type runConfig struct {
	// name is the scenario's name, which labels the reports.
	name string
	// version is the version of the distribution spec to test.
	version string
	// registry is the host:port that the suite connects to.
	registry string
	// round is part of the repository names, so that repeated runs don't share repositories.
	round int
	// env holds additional environment variables, which override the defaults.
	env           []string
	accessControl bool
}

// environment returns the environment variables that configure the suite for this run.
func (r runConfig) environment(resultsDir string) []string {
	repo := fmt.Sprintf("conformance/%s-%s-%d", r.name, strings.ReplaceAll(r.version, ".", "-"), r.round)
	defaults := []string{
		"OCI_REGISTRY=" + r.registry,
		"OCI_TLS=disabled",
		"OCI_VERSION=" + r.version,
		"OCI_RESULTS_DIR=" + resultsDir,
		"OCI_REPO1=" + repo + "/one",
		"OCI_REPO2=" + repo + "/two",

		// Some of these tests are off by default for version 1.1 of the spec.
		"OCI_API_BLOBS_UPLOAD_CANCEL=true",
		"OCI_API_MANIFESTS_TAG_PARAM=true",
		"OCI_API_BLOBS_DIGEST_HEADER=true",
		"OCI_API_MANIFESTS_DIGEST_HEADER=true",
	}

	return slices.Concat(plainEnvironment(), defaults, r.env)
}

// once runs the suite once, prints its outcome, and returns an error unless everything ran and passed.
func (s suite) once(ctx context.Context, r runConfig) error {
	resultsDir := filepath.Join(s.runDir, r.name+"-"+r.version)
	if err := os.MkdirAll(resultsDir, 0o755); err != nil {
		return fmt.Errorf("create the report's directory: %w", err)
	}

	cmd := exec.CommandContext(ctx, s.program)
	cmd.Dir = resultsDir
	cmd.Env = r.environment(resultsDir)

	began := time.Now()
	output, runErr := cmd.CombinedOutput()
	if err := os.WriteFile(filepath.Join(resultsDir, "output.txt"), output, 0o644); err != nil {
		return fmt.Errorf("save the suite's output: %w", err)
	}

	result, reportErr := readReport(filepath.Join(resultsDir, "junit.xml"), r.accessControl)
	summaryErr := checkSummary(filepath.Join(resultsDir, "results.yaml"), r.accessControl)
	result.print(r, time.Since(began))

	if err := errors.Join(runErr, reportErr, summaryErr); err != nil {
		return fmt.Errorf("%s, version %s (report: %s): %w", r.name, r.version, resultsDir, err)
	}
	return nil
}

// plainEnvironment returns this process's environment without the OCI_ variables, which could disable tests.
func plainEnvironment() []string {
	return slices.DeleteFunc(os.Environ(), func(variable string) bool { return strings.HasPrefix(variable, "OCI_") })
}

// outcome summarizes the suite's JUnit report.
type outcome struct {
	passed, failed, skipped, disabled int
	// expectedSkips counts the skips that anonymousMountTest explains. They aren't included in skipped.
	expectedSkips int
	// problems describes each test that didn't pass, apart from the expected skips.
	problems []string
}

func (o outcome) print(r runConfig, took time.Duration) {
	fmt.Printf("%-6s %-4s round %-3d %4d passed, %d failed, %d skipped, %d disabled  %.1f s\n",
		r.name, r.version, r.round, o.passed, o.failed, o.skipped+o.expectedSkips, o.disabled, took.Seconds())

	for i, problem := range o.problems {
		if i == maxShown {
			fmt.Printf("    and %d more\n", len(o.problems)-maxShown)
			break
		}
		fmt.Println("   ", strings.ReplaceAll(problem, "\n", " | "))
	}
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

// maxShown limits how many failed tests are printed. The report on disk has all of them.
const maxShown = 20

// minimumTests is the number of tests that must pass. A complete run has many more, and a broken run far fewer.
const minimumTests = 300

// anonymousMountTest is part of the names of the tests that mount a blob without naming its source repository. With
// access control, the suite's token is valid for one repository only, so Pier can't take the blob from another. Pier
// responds with 202, which the spec allows, and the suite skips these tests.
const anonymousMountTest = "mount anonymous"

// readReport parses the suite's JUnit report. It also returns an error unless every test ran and passed.
func readReport(path string, accessControl bool) (outcome, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return outcome{}, fmt.Errorf("the suite left no report: %w", err)
	}

	var report junitReport
	if err := xml.Unmarshal(data, &report); err != nil {
		return outcome{}, fmt.Errorf("read the suite's report: %w", err)
	}

	result := outcome{failed: report.Failures + report.Errors, skipped: report.Skipped, disabled: report.Disabled}
	result.passed = report.Tests - result.failed - result.skipped - result.disabled

	for _, test := range report.Cases {
		maySkip := accessControl && strings.Contains(test.Name, anonymousMountTest)
		switch {
		case maySkip && test.Status == "skipped":
			result.skipped--
			result.expectedSkips++
		case test.Status != "passed":
			problem := fmt.Sprintf("%s: %s: %s", test.Status, test.Name, strings.TrimSpace(test.Out))
			result.problems = append(result.problems, problem)
		}
	}

	return result, result.check(accessControl)
}

func (o outcome) check(accessControl bool) error {
	switch {
	case o.failed+o.skipped+o.disabled > 0 || len(o.problems) > 0:
		return fmt.Errorf("%d tests failed, %d were skipped and %d were disabled", o.failed, o.skipped, o.disabled)
	case o.passed < minimumTests:
		return fmt.Errorf("only %d tests ran, want at least %d", o.passed, minimumTests)
	case accessControl && o.expectedSkips == 0:
		return errors.New("a blob was mounted from a repository that the token isn't valid for")
	}
	return nil
}

const (
	// summaryAPIs and summaryData are how many APIs and kinds of data the summary lists after a complete run.
	summaryAPIs = 28
	summaryData = 24

	// sparseLine is the summary's entry for manifests that refer to content that wasn't pushed. The spec lets a registry
	// reject them, as Pier does by default, and the suite skips these tests in every version.
	sparseLine = "Sparse Manifests"
	// anonymousMountLine is the summary's entry for the tests that anonymousMountTest describes.
	anonymousMountLine = "Blob anonymous mount"
)

// checkSummary checks that the suite's summary shows a pass for each API and each kind of data. Only the summary
// reveals disabled features, because the JUnit report doesn't list tests that never ran.
func checkSummary(path string, accessControl bool) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("the suite left no summary: %w", err)
	}

	var summary struct{ APIs, Data map[string]string }
	if err := yaml.Unmarshal(data, &summary); err != nil {
		return fmt.Errorf("read the suite's summary: %w", err)
	}

	var problems []string
	for _, section := range []map[string]string{summary.APIs, summary.Data} {
		for name, status := range section {
			expectedSkip := accessControl && name == anonymousMountLine && status == "Skip"
			if status != "Pass" && name != sparseLine && !expectedSkip {
				problems = append(problems, name+": "+status)
			}
		}
	}
	if len(problems) > 0 {
		slices.Sort(problems)
		return errors.New(strings.Join(problems, ", "))
	}

	if len(summary.APIs) < summaryAPIs || len(summary.Data) < summaryData {
		return fmt.Errorf("only %d APIs and %d kinds of data were tested", len(summary.APIs), len(summary.Data))
	}
	return nil
}

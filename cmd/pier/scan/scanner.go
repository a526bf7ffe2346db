package scan

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"pier/images/report"
	"pier/internal/shell"
	"pier/internal/textfile"
)

// Tools lists the scanners that Installed supports, in order of preference.
var Tools = []string{"grype", "trivy"}

// UnnamedCommand is the name of a Command that the user hasn't named.
const UnnamedCommand = "exec"

// Scanner says how to run one vulnerability scanner. Create it with Installed or Command.
type Scanner struct {
	// Name identifies the scanner's reports among those of the same account.
	Name string
	// Env names further environment variables that the scanner receives.
	Env []string

	program string
	// scanLayout scans the job's OCI layout, and returns a report.
	scanLayout func(context.Context, job) ([]byte, error)
	// inventory returns a CycloneDX document with the packages that scanLayout has just found, and scanSBOM scans the
	// job's SBOM. Both are nil if the scanner doesn't work with SBOMs.
	inventory func(ctx context.Context, j job, report []byte) ([]byte, error)
	scanSBOM  func(context.Context, job) ([]byte, error)
}

// Installed returns the scanner with the given name, which must be one of Tools. If name is empty, it returns the first
// of them that is installed. It fails if the program isn't in the PATH.
func Installed(name string) (Scanner, error) {
	known := map[string]Scanner{
		"grype": {scanLayout: grypeLayout, inventory: grypeInventory, scanSBOM: grypeSBOM},
		"trivy": {scanLayout: trivyLayout, inventory: trivyInventory, scanSBOM: trivySBOM},
	}

	candidates := Tools
	if name != "" {
		candidates = []string{name}
	}

	for _, candidate := range candidates {
		scanner, isKnown := known[candidate]
		if program, err := exec.LookPath(candidate); err == nil && isKnown {
			scanner.Name = candidate
			scanner.program = program
			return scanner, nil
		}
	}

	return Scanner{}, fmt.Errorf("can't find %s in the PATH; install it on this machine, or run another scanner "+
		"with --exec", strings.Join(candidates, " or "))
}

// Command returns a scanner that runs a shell command, which must print a report.
func Command(name, command string) Scanner {
	return Scanner{
		Name:    name,
		program: "sh",
		scanLayout: func(ctx context.Context, j job) ([]byte, error) {
			return j.run(ctx, "-c", command, "sh", j.layout())
		},
	}
}

// job is the scan of one platform of an image. It names no repository, because its results are attached in every
// repository that has the image.
type job struct {
	Scanner
	digest string
	dir    string       // a temporary directory that is removed after the scan
	onLog  func(string) // receives the standard error of each successful run
}

func (j job) layout() string { return filepath.Join(j.dir, "image") }
func (j job) sbom() string   { return filepath.Join(j.dir, "sbom.cdx.json") }

// run runs the scanner's program. It gets the job's directory for its own temporary files, so that a scanner that is
// killed leaves nothing behind.
func (j job) run(ctx context.Context, args ...string) ([]byte, error) {
	env := append(environment(j.Env),
		"TMPDIR="+j.dir,
		"PIER_SCAN_LAYOUT="+j.layout(),
		"PIER_SCAN_DIGEST="+j.digest,
	)
	return runProgram(ctx, env, j.onLog, j.program, args...)
}

// scanned is a scanner's output, which has been confirmed to be the report of a successful scan.
type scanned struct {
	*report.Report
	data []byte
}

// scan runs scanLayout or scanSBOM, and checks the output.
func (j job) scan(ctx context.Context, step func(context.Context, job) ([]byte, error)) (scanned, error) {
	data, err := step(ctx, j)
	if err != nil {
		return scanned{}, fmt.Errorf("the scanner %q %w", j.Name, err)
	}

	parsed, err := j.parseScan(data)
	if err != nil {
		return scanned{}, fmt.Errorf("the scanner %q %w", j.Name, err)
	}
	return scanned{Report: parsed, data: data}, nil
}

// parseScan parses a scanner's output. It refuses any document that would be mistaken for a scan without findings.
func (s Scanner) parseScan(data []byte) (*report.Report, error) {
	const advice = "it must print only a report in CycloneDX, SARIF, or the JSON of Grype or Trivy"

	if len(bytes.TrimSpace(data)) == 0 {
		return nil, errors.New("printed nothing; " + advice)
	}

	parsed, err := report.Parse(data)
	switch {
	case err != nil:
		failure := fmt.Errorf("printed no readable report (%w); %s", err, advice)
		return nil, &outputError{error: failure, output: fmt.Sprintf("%.60q", data)}
	case parsed.Failed:
		return nil, errors.New("reported that its scan didn't finish; run it by hand to see why")
	case !parsed.Scanned && !isEmptyScan(parsed, data):
		return nil, fmt.Errorf("printed a %s document that isn't a vulnerability scan; check the scanner's options",
			parsed.Format)
	case parsed.Kind == report.KindAnalysis && !strings.EqualFold(s.Name, parsed.ToolName):
		return nil, fmt.Errorf("printed an empty report of the tool %q, which may be a linter; if that tool looks for "+
			"vulnerabilities, confirm this with --name %s", parsed.ToolName, shell.Quote(parsed.ToolName))
	}
	return parsed, nil
}

// isEmptyScan reports whether a document has a list of findings that is empty. Such a document alone doesn't prove a
// scan, but here it is known to come from a scanner that has succeeded.
func isEmptyScan(parsed *report.Report, data []byte) bool {
	if parsed.Format == "SARIF" {
		return len(parsed.Findings) == 0
	}

	var bom struct{ Vulnerabilities []struct{} }
	err := json.NewDecoder(textfile.NewReader(bytes.NewReader(data))).Decode(&bom)
	return err == nil && bom.Vulnerabilities != nil && len(bom.Vulnerabilities) == 0
}

// makeSBOM returns the SBOM of the image that has just been scanned, and whether it can stand in for the image. That
// isn't always so: CycloneDX doesn't record that a Debian package owns a Python package, for example, and Grype then
// reports vulnerabilities that Debian has patched.
func (j job) makeSBOM(ctx context.Context, ofImage scanned) (sbom []byte, reusable bool, err error) {
	sbom, err = j.inventory(ctx, j, ofImage.data)
	if err != nil {
		return nil, false, err
	}

	// Findings in the SBOM would outlive the report that they belong to.
	sbom = withoutField(sbom, "vulnerabilities")
	if _, err := report.Parse(sbom); err != nil {
		return nil, false, err
	}
	if err := os.WriteFile(j.sbom(), sbom, 0o600); err != nil {
		return nil, false, err
	}

	ofSBOM, err := j.scan(ctx, j.scanSBOM)
	return sbom, err == nil && ofImage.HasSameFindings(ofSBOM.Report), nil
}

// withoutField removes a field from nested JSON objects. It returns data unchanged if there is no such field.
func withoutField(data []byte, path ...string) []byte {
	var object map[string]json.RawMessage
	if err := json.Unmarshal(data, &object); err != nil || object[path[0]] == nil {
		return data
	}

	if len(path) == 1 {
		delete(object, path[0])
	} else {
		object[path[0]] = withoutField(object[path[0]], path[1:]...)
	}

	changed, _ := json.Marshal(object) // The values have just been decoded, so they are valid.
	return changed
}

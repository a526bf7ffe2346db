package scanners

import (
	"encoding/json"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pier/api/client"
	"pier/test/kit/harness"
	"pier/test/kit/upstream"
)

func TestMain(m *testing.M) { harness.Main(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startNode starts a node on the real clock, because the scanner is another program.
func startNode(t *testing.T) *harness.Node {
	return harness.StartWith(t, 1, harness.Options{Loopback: true}).Nodes[0]
}

// addUpstream starts a registry, which the node mirrors under the prefix hub.
func addUpstream(t *testing.T, node *harness.Node) *upstream.Registry {
	hub := &upstream.Registry{}
	server := httptest.NewServer(hub)
	t.Cleanup(server.Close)

	request := client.UpstreamRequest{
		Name:     "hub.example",
		Settings: client.UpstreamSettings{"url": server.URL, "as": "hub"},
	}
	must(t, client.AddUpstream.Run(t.Context(), node.Control(), request))
	return hub
}

// recorded returns a scanner's recorded output from testdata.
func recorded(t *testing.T, name string) []byte {
	t.Helper()

	data, err := os.ReadFile(filepath.Join("testdata", name))
	must(t, err)
	return data
}

// finding is a vulnerability in a package, reduced to the fields that must be equal in Pier and in the scanner's
// report.
type finding struct{ id, pkg, version, severity, fixed string }

// ownFindings returns how often each finding occurs in a native JSON report of Grype or Trivy. It doesn't use Pier's
// parsers.
func ownFindings(t *testing.T, data []byte) map[finding]int {
	var document struct {
		Matches []struct {
			Artifact      struct{ Name, Version string }
			Vulnerability struct {
				ID, Severity string
				Fix          struct{ Versions []string }
			}
		}
		Results []struct {
			Vulnerabilities []struct{ VulnerabilityID, PkgName, InstalledVersion, Severity, FixedVersion string }
		}
	}
	must(t, json.Unmarshal(data, &document))

	findings := map[finding]int{}
	for _, m := range document.Matches {
		v := m.Vulnerability
		fixed := strings.Join(v.Fix.Versions, ", ")
		findings[finding{v.ID, m.Artifact.Name, m.Artifact.Version, strings.ToLower(v.Severity), fixed}]++
	}
	for _, result := range document.Results {
		for _, v := range result.Vulnerabilities {
			findings[finding{v.VulnerabilityID, v.PkgName, v.InstalledVersion, strings.ToLower(v.Severity), v.FixedVersion}]++
		}
	}
	return findings
}

// tally holds the number of vulnerability findings of each severity, and the number of dismissed findings.
type tally struct{ Critical, High, Medium, Low, Unknown, Dismissed int }

func tallyOf(c *client.ScanCounts) tally {
	return tally{c.Critical, c.High, c.Medium, c.Low, c.Unknown, c.Dismissed}
}

func countsOf(findings map[finding]int) tally {
	n := map[string]int{}
	for f, count := range findings {
		n[f.severity] += count
	}

	return tally{
		Critical: n["critical"], High: n["high"], Medium: n["medium"], Low: n["low"], Unknown: n["unknown"],
	}
}

// addRobot turns on access control, and returns the secret of a new robot that has only the scan permission.
func addRobot(t *testing.T, node *harness.Node, name string) string {
	admin := client.UserRequest{Name: name + "-admin", Password: "correct horse"}
	must(t, client.AddUser.Run(t.Context(), node.Control(), admin))

	grant := client.Grant{Subject: name, Right: "scan", Pattern: "**"}
	request := client.RobotRequest{Name: name, Grants: []client.Grant{grant}}
	robot, err := client.AddRobot.Do(t.Context(), node.Control(), request)
	must(t, err)
	return robot.Secret
}

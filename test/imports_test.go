package test

import (
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// floors are the top-level directories. A package imports only from its own floor and from those after it.
var floors = []string{"test", "cmd", "api", "images", "cluster", "fsm", "blobsync", "internal"}

// arrows lists the packages of this module that each package may import; "*" means all. A package that isn't listed
// follows the rule of the nearest directory above it that is. Without such a directory it may import nothing.
// All packages outside internal may also import those inside it.
var arrows = map[string][]string{
	"internal":           {"internal/wait"},
	"fsm":                {},
	"cluster/transport":  {},
	"cluster/raftlog":    {},
	"cluster/raftnet":    {"cluster/transport", "cluster/raftlog"},
	"cluster/gossip":     {"cluster/transport"},
	"cluster/rotation":   {"cluster/transport"},
	"blobsync/store":     {},
	"blobsync/placement": {},
	"api/client":         {},
	"api/history":        {},
	"api/certs/acme":     {},
	"api/auth":           {},
	"api/identity":       {"api/auth", "api/client"},
	"api/apierr":         {"blobsync", "cluster", "fsm", "images", "images/mirror", "images/webhook"},
	"api/request":        {"api/apierr", "api/auth"},
	"api/access":         {"api/apierr", "api/auth", "api/client", "api/identity", "api/request", "fsm", "images"},
	"api/audit":          {"api/apierr", "api/client", "api/request"},
	"api/registry":       {"api/access", "api/apierr", "api/request", "blobsync", "fsm", "images", "images/mirror"},
	"api/admin": {
		"api/access", "api/apierr", "api/audit", "api/auth", "api/certs", "api/certs/acme", "api/client",
		"api/history", "api/identity", "api/request", "blobsync", "cluster", "cluster/rotation", "fsm", "images",
		"images/inspect", "images/mirror", "images/remote", "images/report", "images/webhook",
	},
	"api/html": {"api/client"},
	"api/ui": {
		"api/access", "api/admin", "api/apierr", "api/auth", "api/certs", "api/client", "api/html", "api/request",
		"fsm", "images", "images/inspect", "images/report",
	},
	"cluster": {
		"cluster/transport", "cluster/raftlog", "cluster/raftnet", "cluster/gossip",
		"cluster/rotation", "blobsync/placement",
	},
	"blobsync": {"blobsync/placement", "blobsync/store"},
	"api": {
		"api/history",
		"api/access", "api/admin", "api/apierr", "api/audit", "api/auth", "api/certs", "api/client", "api/registry",
		"api/request", "api/ui", "blobsync", "cluster", "fsm", "images", "images/mirror",
		"images/webhook",
	},
	"images":           {"blobsync", "cluster", "fsm", "images/inspect", "images/report", "images/signature"},
	"images/inspect":   {"fsm"},
	"images/webhook":   {"fsm", "images"},
	"images/report":    {"fsm", "images/inspect"},
	"images/signature": {},
	"images/transfer":  {"fsm", "images/inspect", "images/remote"},
	"images/remote":    {"fsm"},
	"images/mirror": {
		"blobsync", "blobsync/placement", "fsm", "images", "images/inspect", "images/remote", "images/signature",
		"images/transfer",
	},
	"cluster/records": {"cluster", "cluster/rotation", "fsm"},
	"api/certs":       {"api/auth", "api/certs/acme", "cluster", "fsm", "images"},
	"cmd/pier/node": {
		"api", "api/access", "api/admin", "api/apierr", "api/audit", "api/auth", "api/certs", "api/certs/acme",
		"api/client", "api/registry", "blobsync", "blobsync/store", "cluster", "cluster/raftlog", "cluster/records",
		"cluster/transport", "cmd/pier/backup", "cmd/pier/config", "cmd/pier/datadir", "cmd/pier/doctor",
		"cmd/pier/repair", "fsm", "images", "images/mirror",
		"images/webhook",
	},
	"cmd/pier/apply": {
		"api/auth", "api/client", "api/identity", "fsm", "images", "images/mirror", "images/webhook",
	},
	"cmd/pier/backup":  {"api/client", "fsm", "images/inspect", "images/transfer"},
	"cmd/pier/config":  {"api/certs", "api/certs/acme", "cmd/pier/datadir"},
	"cmd/pier/datadir": {"blobsync/store", "cluster"},
	"cmd/pier/doctor": {
		"api/audit", "api/certs", "api/client", "blobsync", "blobsync/store", "cluster", "cmd/pier/config",
		"cmd/pier/datadir", "fsm",
	},
	"cmd/pier/repair":    {"blobsync/store", "cluster", "cmd/pier/datadir", "fsm"},
	"cmd/pier/workloads": {},
	"cmd/pier": {
		"api/client", "cmd/pier/apply", "cmd/pier/backup", "cmd/pier/config", "cmd/pier/datadir", "cmd/pier/doctor",
		"cmd/pier/node", "cmd/pier/repair", "cmd/pier/workloads", "images/transfer",
	},
	"test/kit/bubble":   {},
	"test/kit/cosign":   {"test/kit/image"},
	"test/kit/image":    {},
	"test/kit/golden":   {},
	"test/kit/stranger": {},
	"test/kit/testca":   {},
	"test/kit/faultnet": {},
	"test/kit/oidc":     {},
	"test/kit/ports":    {},
	"test/kit/upstream": {"test/kit/image"},
	"test/kit/wait":     {},
	"test":              {"*"},
}

// tools are the packages below test/ that every test may use. They import nothing of Pier itself.
var tools = []string{
	"test/kit/bubble", "test/kit/testca", "test/kit/faultnet", "test/kit/image", "test/kit/oidc", "test/kit/ports",
	"test/kit/cosign", "test/kit/golden", "test/kit/stranger", "test/kit/upstream", "test/kit/wait",
}

// The table itself points down, so that no new line in it can turn an import round.
func TestArrowsPointDown(t *testing.T) {
	floor := func(dir string) int {
		top, _, _ := strings.Cut(dir, "/")
		return slices.Index(floors, top)
	}
	for from, targets := range arrows {
		for _, to := range targets {
			if to != "*" && (floor(from) < 0 || floor(to) < floor(from)) {
				t.Errorf("%s may import %s, which isn't below it", from, to)
			}
		}
	}
}

func allowed(dir string) []string {
	for d := dir; d != "."; d = path.Dir(d) {
		if list, ok := arrows[d]; ok {
			return list
		}
	}
	return nil
}

// reachable adds all packages that the listed ones may import, directly or indirectly. A test may build its fixtures
// with them.
func reachable(list []string) []string {
	out := slices.Clone(list)
	for i := 0; i < len(out); i++ {
		for _, next := range arrows[out[i]] {
			if !slices.Contains(out, next) {
				out = append(out, next)
			}
		}
	}
	return out
}

func importViolations(all []source) []string {
	var faults []string
	for _, s := range all {
		dir := path.Dir(s.path)
		for _, spec := range s.file.Imports {
			name, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				faults = append(faults, s.line(spec.Pos())+": "+err.Error())
				continue
			}
			target, ours := strings.CutPrefix(name, "pier/")
			list := allowed(dir)
			if s.test {
				list = append(reachable(list), tools...)
			}
			if s.test && strings.HasPrefix(dir+"/", "api/") && strings.HasSuffix(s.file.Name.Name, "_test") {
				list = append(reachable([]string{"api"}), append(tools, "test/kit/apitest")...) // they test through the whole API
			}
			if s.test && strings.HasPrefix(dir+"/", "images/") && strings.HasSuffix(s.file.Name.Name, "_test") {
				list = []string{"*"} // they need whole nodes
			}
			leaf := strings.HasPrefix(target, "internal/") && !strings.HasPrefix(dir, "internal/")
			if !ours || leaf || target == dir || slices.Contains(list, "*") || slices.Contains(list, target) {
				continue
			}
			faults = append(faults, s.line(spec.Pos())+": "+dir+" may not import "+target)
		}
	}
	return faults
}

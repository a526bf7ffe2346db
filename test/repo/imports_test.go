package repo

import (
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// floors are the layers of the architecture, from top to bottom. Each is a top-level directory. A package may import
// only from its own layer and from lower ones. The packages of the core are side by side, and only their subpackages
// have an order.
var floors = []string{"test", "cmd", "api", "images", "cluster", "fsm", "blobsync", "internal"}

// core lists the packages that know nothing about each other.
var core = []string{"cluster", "fsm", "blobsync"}

// arrows lists the packages of this module that each package may import, where "*" allows all of them. A package
// without an entry follows the entry of its nearest parent directory, and may import nothing if there is none. In
// addition, every package outside internal may import the packages inside it.
var arrows = map[string][]string{
	"internal":           {"internal/wait"},
	"internal/disk":      {"internal/timing", "internal/wait"},
	"internal/late":      {"internal/model"},
	"internal/limits":    {"internal/timing", "internal/wait"},
	"internal/peerrpc":   {"internal/model"},
	"internal/peerstats": {"internal/model", "internal/timing"},
	"internal/boltfile":  {"internal/disk"},
	"internal/s3":        {"internal/cafile", "internal/egress", "internal/timing", "internal/wait"},
	"internal/textfile":  {"internal/units"},
	"internal/cafile":    {"internal/textfile"},
	"internal/yamldoc":   {"internal/textfile"},
	"internal/egress":    {"internal/cafile", "internal/wait"},
	"fsm":                {},
	"cluster/transport":  {},
	"cluster/raftlog":    {},
	"cluster/health":     {"blobsync/placement"},
	"cluster/raftnet":    {"cluster/transport", "cluster/raftlog"},
	"cluster/gossip":     {"cluster/transport"},
	"cluster/rotation":   {"cluster/transport"},
	"blobsync/store":     {},
	"blobsync/placement": {},
	"api/client":         {},
	"api/history":        {},
	"api/certs/acme":     {},
	"api/access/auth":    {},
	"api/access/sso":     {"api/access/auth", "api/client"},
	"api/apierr":         {"blobsync", "cluster", "fsm", "images", "images/mirror", "images/remote", "images/webhook"},
	"api/request":        {"api/apierr", "api/access/auth"},
	"api/access/accounts": {
		"api/access/auth", "api/access/sso", "api/client", "fsm", "images", "images/mirror", "images/propose",
		"images/webhook",
	},
	"api/access/httpguard": {
		"api/access/accounts", "api/access/auth", "api/access/sso", "api/apierr", "api/client", "api/request", "fsm",
		"images", "images/propose",
	},
	"api/audit": {"api/apierr", "api/client", "api/request", "fsm"},
	"api/registry": {
		"api/access/httpguard", "api/apierr", "api/request", "blobsync", "fsm", "images", "images/bucket",
		"images/mirror", "images/propose",
	},
	"api/admin": {
		"api/access/accounts", "api/access/auth", "api/access/httpguard", "api/access/sso", "api/apierr", "api/audit",
		"api/certs", "api/certs/acme", "api/client", "api/history", "api/request", "blobsync", "cluster",
		"cluster/health", "cluster/rotation", "fsm", "images", "images/bucket", "images/inspect", "images/mirror",
		"images/overview", "images/propose", "images/remote", "images/report", "images/webhook",
	},
	"api/ui/html": {"api/client"},
	"api/ui": {
		"api/access/auth", "api/access/httpguard", "api/admin", "api/apierr", "api/certs", "api/client", "api/request",
		"api/ui/html", "fsm", "images", "images/inspect", "images/overview", "images/propose", "images/report",
	},
	"cluster": {
		"blobsync/placement", "cluster/gossip", "cluster/health", "cluster/raftlog", "cluster/raftnet",
		"cluster/rotation", "cluster/transport",
	},
	"blobsync": {"blobsync/placement", "blobsync/store"},
	"api": {
		"api/access/auth", "api/access/httpguard", "api/admin", "api/apierr", "api/audit", "api/certs", "api/client",
		"api/history", "api/registry", "api/request", "api/ui", "blobsync", "cluster", "fsm", "images", "images/bucket",
		"images/inspect", "images/mirror", "images/overview", "images/remote", "images/report", "images/webhook",
	},
	"images": {
		"blobsync", "cluster", "fsm", "images/inspect", "images/propose", "images/report", "images/retention",
		"images/signature",
	},
	"images/bucket":    {"blobsync", "blobsync/placement", "fsm", "images", "images/propose"},
	"images/retention": {"fsm", "images/inspect"},
	"images/propose":   {"cluster", "fsm"},
	"images/overview":  {"fsm", "images", "images/inspect", "images/report"},
	"images/inspect":   {"fsm"},
	"images/webhook":   {"fsm", "images", "images/propose"},
	"images/report":    {"fsm", "images/inspect"},
	"images/signature": {},
	"images/transfer":  {"fsm", "images/inspect", "images/remote"},
	"images/remote":    {},
	"images/mirror": {
		"blobsync", "blobsync/placement", "fsm", "images", "images/inspect", "images/propose", "images/remote",
		"images/signature", "images/transfer",
	},
	"cluster/records": {"cluster", "cluster/rotation", "fsm"},
	"api/certs":       {"api/access/auth", "api/certs/acme", "cluster", "fsm", "images", "images/propose"},
	"cmd/pier/node": {
		"api", "api/access/auth", "api/access/httpguard", "api/admin", "api/apierr", "api/audit", "api/backup",
		"api/certs", "api/certs/acme", "api/client", "api/registry", "blobsync", "blobsync/store", "cluster",
		"cluster/health", "cluster/raftlog", "cluster/records", "cluster/transport", "cmd/pier/config",
		"cmd/pier/datadir", "cmd/pier/doctor", "cmd/pier/repair", "fsm", "images", "images/bucket", "images/mirror",
		"images/overview", "images/propose", "images/remote", "images/webhook",
	},
	"cmd/pier/apply": {
		"api/access/auth", "api/access/sso", "api/client", "fsm", "images", "images/mirror", "images/webhook",
	},
	"api/backup":       {"api/client", "fsm", "images/inspect", "images/transfer"},
	"cmd/pier/config":  {"api/certs", "api/certs/acme", "cmd/pier/datadir", "images/remote"},
	"cmd/pier/datadir": {"blobsync/store", "cluster"},
	"cmd/pier/doctor": {
		"api/audit", "api/certs", "api/client", "blobsync", "blobsync/store", "cluster", "cluster/health",
		"cluster/transport", "cmd/pier/config", "cmd/pier/datadir", "fsm",
	},
	"cmd/pier/demo":        {"api/client"},
	"cmd/pier/clientcheck": {"api/client", "images/inspect"},
	"cmd/pier/provision": {
		"api/access/auth", "api/client", "cluster", "cluster/health", "cmd/pier/config", "cmd/pier/datadir",
		"cmd/pier/node", // Only the tests start nodes.
	},
	"cmd/pier/repair":    {"blobsync/store", "cluster", "cmd/pier/datadir", "fsm"},
	"cmd/pier/scan":      {"api/client", "images/report", "images/transfer"},
	"cmd/pier/replicate": {"api/client", "fsm", "images/remote", "images/transfer"},
	"cmd/pier/workloads": {},
	"cmd/pier/harbor": {
		"api/access/auth", "api/client", "cmd/pier/apply", "fsm", "images", "images/remote", "images/transfer",
		"images/webhook",
	},
	"cmd/pier/cli": {
		"api/backup", "api/client", "cmd/pier/apply", "cmd/pier/config", "cmd/pier/datadir", "images/transfer",
	},
	"cmd/pier/commands":       {"api/client", "cmd/pier/cli"},
	"cmd/pier/commands/apply": {"api/client", "cmd/pier/apply", "cmd/pier/cli"},
	"cmd/pier/commands/audit": {"api/client", "api/ui/html", "cmd/pier/cli"},
	"cmd/pier/commands/auth":  {"api/access/sso", "api/client", "cmd/pier/cli", "cmd/pier/commands/user"},
	"cmd/pier/commands/backup": {
		"api/backup", "api/client", "cluster/transport", "cmd/pier/cli", "cmd/pier/config", "cmd/pier/datadir",
		"cmd/pier/repair",
	},
	"cmd/pier/commands/cluster": {"api/client", "cmd/pier/cli", "cmd/pier/commands/setup", "cmd/pier/repair"},
	"cmd/pier/commands/dev": {
		"cmd/pier/cli", "cmd/pier/commands/serve", "cmd/pier/config", "cmd/pier/datadir", "cmd/pier/demo",
		"cmd/pier/node",
	},
	"cmd/pier/commands/doctor": {"api/client", "cmd/pier/cli", "cmd/pier/clientcheck", "cmd/pier/doctor"},
	"cmd/pier/commands/export": {"cmd/pier/cli", "cmd/pier/replicate", "images/remote", "images/transfer"},
	"cmd/pier/commands/group":  {"api/client", "cmd/pier/cli", "cmd/pier/config"},
	"cmd/pier/commands/image": {
		"api/client", "cmd/pier/cli", "cmd/pier/commands/trash", "cmd/pier/workloads", "images/report",
	},
	"cmd/pier/commands/import": {
		"api/client", "cmd/pier/cli", "cmd/pier/harbor", "images/remote", "images/transfer",
	},
	"cmd/pier/commands/init":  {"cmd/pier/cli", "cmd/pier/config", "cmd/pier/provision"},
	"cmd/pier/commands/robot": {"api/client", "cmd/pier/cli", "cmd/pier/commands/user"},
	"cmd/pier/commands/scan":  {"api/client", "cmd/pier/cli", "cmd/pier/scan", "fsm", "images/report"},
	"cmd/pier/commands/serve": {
		"api/client", "cmd/pier/cli", "cmd/pier/config", "cmd/pier/datadir", "cmd/pier/node",
	},
	"cmd/pier/commands/setup":  {"api/client", "cmd/pier/cli", "images/remote"},
	"cmd/pier/commands/status": {"cmd/pier/cli", "cmd/pier/commands/cluster"},
	"cmd/pier/commands/storage": {
		"api/client", "cmd/pier/cli", "cmd/pier/commands/repo", "cmd/pier/commands/trash", "cmd/pier/doctor",
	},
	"cmd/pier/commands/trash":   {"api/client", "cmd/pier/cli", "images/transfer"},
	"cmd/pier/commands/webhook": {"api/client", "cmd/pier/apply", "cmd/pier/cli"},
	"cmd/pier": {
		"api/client", "cmd/pier/cli", "cmd/pier/commands/access", "cmd/pier/commands/apply",
		"cmd/pier/commands/audit", "cmd/pier/commands/auth", "cmd/pier/commands/backup", "cmd/pier/commands/cluster",
		"cmd/pier/commands/dev", "cmd/pier/commands/doctor", "cmd/pier/commands/export", "cmd/pier/commands/group",
		"cmd/pier/commands/health", "cmd/pier/commands/image", "cmd/pier/commands/import", "cmd/pier/commands/init",
		"cmd/pier/commands/kubelet_credentials", "cmd/pier/commands/namespace", "cmd/pier/commands/policy",
		"cmd/pier/commands/repo", "cmd/pier/commands/robot", "cmd/pier/commands/scan", "cmd/pier/commands/serve",
		"cmd/pier/commands/setup", "cmd/pier/commands/status", "cmd/pier/commands/storage", "cmd/pier/commands/trash",
		"cmd/pier/commands/upstream", "cmd/pier/commands/user", "cmd/pier/commands/version",
		"cmd/pier/commands/webhook",
	},
	"test/kit/bubble":    {},
	"test/kit/buildkit":  {"test/kit/image"},
	"test/kit/cosign":    {"test/kit/image"},
	"test/kit/image":     {},
	"test/kit/golden":    {},
	"test/kit/saved":     {},
	"test/kit/statefile": {},
	"test/kit/stranger":  {},
	"test/kit/testca":    {},
	"test/kit/fakes3":    {"test/kit/faultnet"},
	"test/kit/faultnet":  {},
	"test/kit/ociclient": {},
	"test/kit/tagmodel":  {},
	"test/kit/oidc":      {},
	"test/kit/ports":     {},
	"test/kit/upstream":  {"test/kit/image"},
	"test/kit/wait":      {},
	"test":               {"*"},
}

// tools are the packages below test/ that every test may use. They import nothing of Pier itself.
var tools = []string{
	"test/kit/diff", "test/kit/tier", "test/kit/ramdisk", "test/kit/statefile",
	"test/kit/bubble", "test/kit/testca", "test/kit/faultnet", "test/kit/image", "test/kit/oidc", "test/kit/ports",
	"test/kit/cosign", "test/kit/golden", "test/kit/stranger", "test/kit/upstream", "test/kit/wait",
	"test/kit/buildkit", "test/kit/saved",
}

// This test checks the table of allowed imports itself, so that a new entry can't allow an import from a higher layer.
func TestAllowedImportsNeverPointToAHigherLayer(t *testing.T) {
	depth := func(dir string) int {
		top, _, _ := strings.Cut(dir, "/")
		return slices.Index(floors, top)
	}

	for from, targets := range arrows {
		for _, to := range targets {
			pointsDown := depth(from) >= 0 && depth(to) >= depth(from)
			if to != "*" && !pointsDown {
				t.Errorf("the table allows %s to import %s, which isn't in the same or a lower layer", from, to)
			}
		}
	}
}

func TestPackagesOfTheCoreAreIndependent(t *testing.T) {
	for _, from := range core {
		for _, to := range reachable(allowed(from)) {
			if slices.Contains(core, to) {
				t.Errorf("the table lets %s depend on %s; connect the two in images or cmd/pier/node instead", from, to)
			}
		}
	}
}

// allowed returns the packages that the package in dir may import, according to the arrows table.
func allowed(dir string) []string {
	for d := dir; d != "."; d = path.Dir(d) {
		if list, ok := arrows[d]; ok {
			return list
		}
	}
	return nil
}

// reachable returns the listed packages, and all packages that they may import directly or indirectly.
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

// allowedImports returns the packages that a file may import, apart from its own and those in internal.
func (s source) allowedImports() []string {
	dir := path.Dir(s.path)
	if !s.test {
		return allowed(dir)
	}

	isExternalTest := strings.HasSuffix(s.file.Name.Name, "_test")
	switch {
	case isExternalTest && dir == "api":
		// These tests send their requests through the whole API. Those of the packages below it are in test/integration/api.
		return slices.Concat(reachable([]string{"api"}), tools, []string{"test/kit/apitest"})
	case isExternalTest && strings.HasPrefix(s.path, "images/"), dir == "cmd/pier/harbor":
		// These tests run whole nodes.
		return []string{"*"}
	default:
		// A test may build its fixtures from the indirect dependencies of its package.
		return slices.Concat(reachable(allowed(dir)), tools)
	}
}

// mayImport reports whether a file may import a package of this module, which is given by its directory.
func (s source) mayImport(target string) bool {
	dir := path.Dir(s.path)
	isShared := strings.HasPrefix(target, "internal/") && !strings.HasPrefix(dir, "internal/")
	if isShared || target == dir {
		return true
	}

	list := s.allowedImports()
	return slices.Contains(list, "*") || slices.Contains(list, target)
}

// importViolations returns a message for each import that the table of allowed imports (arrows) forbids.
func importViolations(all []source) []string {
	var violations []string
	for _, s := range all {
		for _, spec := range s.file.Imports {
			importPath, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				violations = append(violations, s.line(spec.Pos())+": "+err.Error())
				continue
			}

			target, inModule := strings.CutPrefix(importPath, "pier/")
			if inModule && !s.mayImport(target) {
				violations = append(violations, s.line(spec.Pos())+": "+path.Dir(s.path)+" may not import "+target)
			}
		}
	}

	return violations
}

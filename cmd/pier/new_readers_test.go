package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/test/kit/tier"
)

// readerSite is a node with random grants, in which one image travels from name to name.
type readerSite struct {
	t      *testing.T
	random *rand.Rand

	server, dataDir string
	// dir holds the backup, the bundle and the file to apply.
	dir string

	// logins has the secret of each robot, and none for "anonymous". groups has the group of each robot.
	logins, groups map[string]string
	// repo is the image's current name, and names counts the names that it has had.
	repo  string
	names int
}

// readerCommands prepare a command line, and return the name that the image has after it.
var readerCommands = map[string]func(*readerSite) (line, repo string){
	"rename": func(s *readerSite) (string, string) {
		to := s.newName()
		return "repo mv " + s.repo + " " + to, to
	},
	"trash": func(s *readerSite) (string, string) {
		s.pier("repo rm --yes " + s.repo)
		to := s.newName()
		return "trash restore " + s.repo + " --as " + to, to
	},
	"backup": func(s *readerSite) (string, string) {
		to := s.newName()
		return "backup restore " + s.dir + "/backup first/app --as " + to, to
	},
	"import": func(s *readerSite) (string, string) {
		to := s.newName()
		return "import " + s.dir + "/bundle.tar first/app --as " + to, to
	},
	"namespace": func(s *readerSite) (string, string) {
		return "namespace add " + filepath.Dir(s.repo) + " --owner " + s.pick("r1", "r2", "group:g1"), s.repo
	},
	"apply a grant": func(s *readerSite) (string, string) {
		return s.apply("grants: [{subject: %q, right: pull, pattern: %s}]", s.anySubject(), s.repo), s.repo
	},
	"apply a membership": func(s *readerSite) (string, string) {
		robot := s.pick("r1", "r2", "r3")
		s.groups[robot] = s.pick("g1", "g2")
		return s.apply("robots: [{name: %s, groups: [%s]}]", robot, s.groups[robot]), s.repo
	},
}

func TestEveryGainOfAccessIsAnnounced(t *testing.T) {
	s := newReaderSite(t)

	for _, name := range slices.Sorted(maps.Keys(readerCommands)) {
		// Each command runs until it has widened access often enough.
		for round, widened := 0, 0; widened < tier.Pick(2, 8); round++ {
			if round == 500 {
				t.Fatalf("%s has widened access %d times in %d rounds, want more", name, widened, round)
			}

			fresh := s.newName()
			s.pier("repo mv --yes " + s.repo + " " + fresh)
			s.repo = fresh

			if s.compareReaders(name) {
				widened++
			}
		}
	}
}

func TestPreviewsFindIndirectGainsOfAccess(t *testing.T) {
	tier.Full(t)

	s := newReaderSite(t)
	wantOutput := func(line, want string) {
		t.Helper()
		if _, output := s.try(line); !strings.Contains(output, want) {
			t.Errorf("pier %s printed %q, want %q", line, output, want)
		}
	}

	s.pier("access grant anonymous pull public/*/app")
	s.must(os.WriteFile(s.dir+"/password", []byte("secret"), 0o600))
	upstream := "upstreams: [{name: '127.0.0.1:1', settings: {as: public/vendor, user: me}, password_file: password}]"
	s.pier(s.apply("%s", upstream)) // Without an allow list, nothing is private.

	upstream = strings.Replace(upstream, "user: me", "user: me, allow: '**'", 1)
	wantOutput(s.apply("%s", upstream), "would make existing images public")

	s.pier(s.apply("%s", upstream) + " --yes")
	s.pier(s.apply("%s", strings.Replace(upstream, "'**'", "app", 1))) // Serving less needs no --yes.
	wantOutput(s.apply("%s", upstream), "127.0.0.1:1 become PUBLIC")
	wantOutput("upstream set 127.0.0.1:1 --allow app,other", "Make these images public? Add --yes")

	add := "upstream add 127.0.0.1:2 --allow app --user me --password-file " + s.dir + "/password --as "
	wantOutput(add+"public/other", "127.0.0.1:2 become PUBLIC")
	if listed := s.pier("upstream ls"); strings.Contains(listed, "127.0.0.1:2") {
		t.Errorf("after an unconfirmed addition, the upstreams are %q, want no 127.0.0.1:2", listed)
	}

	// The grant and the upstream are each harmless without the other.
	both := "grants: [{subject: anonymous, right: pull, pattern: later/**}]\n" +
		"upstreams: [{name: '127.0.0.1:3', settings: {as: later, user: me, allow: app}, password_file: password}]"
	wantOutput(s.apply("%s", both), "127.0.0.1:3 become PUBLIC")
	wantOutput(s.apply("grants: [{subject: r3, right: pull, pattern: public/**}]"), "127.0.0.1:1 become readable for r3")

	s.pier("repo rm --yes first/app")
	wantOutput("namespace add first --owner r1 --dry-run", "first/app become readable for r1")
	wantOutput("namespace add first --owner r1", "first/app (in the trash) become readable for r1")
	wantOutput(s.apply("grants: [{subject: r2, right: push, pattern: first/*}]"), "first/app become readable for r2")
}

// compareReaders runs a command, and checks its announcements against real pulls. It reports whether anyone has gained
// access.
func (s *readerSite) compareReaders(name string) (hasWidened bool) {
	if name == "apply a membership" {
		s.pier("access grant group:g1 pull " + s.repo)
	}

	before := s.readersOf(s.repo)
	line, repo := readerCommands[name](s)
	_, preview := s.try(line + " --dry-run")

	code, result := s.try(line)
	hasAsked := code == cli.ExitUsage && strings.Contains(result, "--yes")
	if hasAsked {
		result = s.pier(line + " --yes")
	} else if code != 0 {
		s.t.Fatalf("pier %s failed: %s", line, result)
	}

	if name == "backup" || name == "import" {
		s.pier("repo rm --yes " + s.repo) // The copy takes the image's place.
	}
	s.repo = repo

	for _, reader := range s.readersOf(repo) {
		if slices.Contains(before, reader) {
			continue
		}
		hasWidened = true

		if !s.announces(preview, reader) || !s.announces(result, reader) {
			s.t.Errorf("pier %s has admitted %s without saying so; preview:\n%s\nresult:\n%s", line, reader, preview, result)
		}
		if reader == "anonymous" && !hasAsked {
			s.t.Errorf("pier %s has published %s without asking", line, repo)
		}
	}

	return hasWidened
}

// announces reports whether a command's output says that a reader gains access to the image.
func (s *readerSite) announces(output, reader string) bool {
	effect := "PUBLIC"
	if reader != "anonymous" {
		effect += "|readable for (every account|.*" + reader + "|.*group:" + s.groups[reader] + ")"
	}

	return regexp.MustCompile(s.repo + ".* become (" + effect + ")").MatchString(output)
}

func (s *readerSite) readersOf(repo string) []string {
	var readers []string
	for name, login := range s.logins {
		request, err := http.NewRequest(http.MethodHead, s.server+"/v2/"+repo+"/manifests/1", nil)
		s.must(err)
		if login != "" {
			request.SetBasicAuth(name, login)
		}

		response, err := http.DefaultClient.Do(request)
		s.must(err)
		s.must(response.Body.Close())

		if response.StatusCode == http.StatusOK {
			readers = append(readers, name)
		}
	}
	return readers
}

func newReaderSite(t *testing.T) *readerSite {
	s := &readerSite{
		t:      t,
		random: rand.New(rand.NewPCG(1, 2)),
		dir:    t.TempDir(),
		logins: map[string]string{"anonymous": ""},
		groups: map[string]string{"r1": "g1", "r2": "g2", "r3": "g2"},
		repo:   "first/app",
	}

	s.server, s.dataDir = startNodeWithRoot(t)

	tag, err := name.NewTag(strings.TrimPrefix(s.server, "http://") + "/first/app:1")
	s.must(err)
	s.must(remote.Write(tag, empty.Image, remote.WithAuth(&authn.Basic{Username: "root", Password: "correct horse"})))

	for name, group := range s.groups {
		var robot client.RobotSecret
		s.must(json.NewDecoder(strings.NewReader(s.pier("robot add -o json " + name))).Decode(&robot))

		s.logins[name] = robot.Secret
		s.pier(s.apply("robots: [{name: %s, groups: [%s]}]", name, group))
	}

	s.pier("backup create " + s.dir + "/backup")
	s.pier("export " + s.dir + "/bundle.tar first/app")
	return s
}

// newName returns an unused repository name, on which up to two subjects have grants.
func (s *readerSite) newName() string {
	s.names++
	prefix := fmt.Sprint("p", s.names)

	for range s.random.IntN(3) {
		s.pier("access grant " + s.anySubject() + " " + s.pick("pull", "push", "delete") + " " +
			prefix + s.pick("/**", "/*", "/app", "/other"))
	}
	return prefix + "/app"
}

func (s *readerSite) anySubject() string {
	return s.pick("anonymous", "authenticated", "r1", "r3", "group:g1", "group:g2")
}

func (s *readerSite) pick(choices ...string) string { return choices[s.random.IntN(len(choices))] }

// apply writes a file, and returns the command line that applies it.
func (s *readerSite) apply(format string, args ...any) string {
	path := filepath.Join(s.dir, "pier.yaml")
	s.must(os.WriteFile(path, fmt.Appendf(nil, format, args...), 0o600))
	return "apply -f " + path
}

func (s *readerSite) try(line string) (code int, output string) {
	code, stdout, stderr := runCommandLine(s.t, line+" --data-dir "+s.dataDir)
	return code, stdout + stderr
}

func (s *readerSite) pier(line string) string {
	code, output := s.try(line)
	if code != 0 {
		s.t.Fatalf("pier %s failed: %s", line, output)
	}
	return output
}

func (s *readerSite) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

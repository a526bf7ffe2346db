//go:build e2e

package manual

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// machinesPage is the page that runs on machines with real systemd.
const machinesPage = "tutorials/production"

func TestManual(t *testing.T) {
	programs := programs(t)
	for _, p := range pages(t) {
		if p.name == machinesPage || !slices.ContainsFunc(p.blocks, block.runs) {
			continue
		}

		t.Run(p.name, func(t *testing.T) {
			t.Parallel()
			followPage(t, p, programs)
		})
	}
}

// TestMachines follows the production tutorial with the packages that `make test-machines` has built. It then takes
// that cluster through the sections of testdata/lifecycle.sh.
func TestMachines(t *testing.T) {
	tutorial := page{machinesPage, parseBlocks(read(t, repository+"/docs/"+machinesPage+".md"))}
	r := followPage(t, tutorial, nil)

	r.page = "lifecycle"
	helpers, steps := readSetup(t, r.page)
	r.prepare("the beginning", helpers)

	for _, step := range steps {
		out := r.prepare(step.heading, step.script)
		t.Logf("#> %s\n%s", step.heading, out)
	}
}

// followPage runs the commands of a page in a new sandbox, which lasts until the test ends.
func followPage(t *testing.T, p page, programs []string) *reader {
	first, hooks := readSetup(t, p.name)
	r := &reader{T: t, shell: startShell(t, programs), page: p.name, hooks: hooks}
	r.prepare("the beginning", "PAGE=$SOURCE/docs/"+p.name+".md\n"+first)

	for _, b := range p.blocks {
		if b.runs() {
			r.runBlock(b)
		}
	}

	if len(r.hooks) > 0 {
		t.Errorf("testdata/%s.sh: the section %q matches no remaining command of the page", p.name, r.hooks[0].heading)
	}

	return r
}

// programs builds or finds the binaries that the sandbox needs besides the system's own, and returns their paths.
func programs(t *testing.T) []string {
	dir := t.TempDir()
	build := exec.CommandContext(t.Context(), "go", "build", "-o", dir, "pier/cmd/pier", "filippo.io/age/cmd/age-keygen")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building pier and age-keygen failed: %v: %s", err, out)
	}

	paths := []string{filepath.Join(dir, "pier"), filepath.Join(dir, "age-keygen")}
	for _, name := range []string{"crane", "oras", "regctl", "helm", "cosign", "registry", "compose-v5"} {
		path, err := exec.LookPath(filepath.Join(repository, ".build", "bin", name))
		if err != nil {
			path, err = exec.LookPath(name)
		}
		if err != nil {
			t.Fatal("run `make clients` first:", err)
		}
		paths = append(paths, path)
	}

	return paths
}

// hook is a section of a page's setup script in testdata. Its heading says when it runs; see the package comment.
type hook struct{ heading, script string }

func readSetup(t *testing.T, page string) (first string, hooks []hook) {
	parts := strings.Split(read(t, "testdata/"+page+".sh"), "\n#> ")
	for _, part := range parts[1:] {
		heading, script, _ := strings.Cut(part, "\n")
		hooks = append(hooks, hook{heading, script})
	}
	return parts[0], hooks
}

// reader runs the commands of one page, as a reader of the manual would.
type reader struct {
	*testing.T
	shell *shell
	page  string
	hooks []hook // those that haven't run yet
}

// prepare runs a setup script from testdata and returns its output. It fails the test if the script fails.
func (r *reader) prepare(what, script string) string {
	out, err := r.shell.run("set -e\n" + script + "\nset +e")
	if err != nil {
		r.Fatalf("testdata/%s.sh: the section %q failed: %v\n%s", r.page, what, err, out)
	}
	return out
}

// takeHook removes and returns the next section of the setup script if it has the given kind and applies to command c.
// Otherwise, ok is false.
func (r *reader) takeHook(kind string, c command) (h hook, ok bool) {
	if len(r.hooks) == 0 || !strings.HasPrefix(kind+" "+c.text, r.hooks[0].heading) {
		return hook{}, false
	}
	h, r.hooks = r.hooks[0], r.hooks[1:]
	return h, true
}

func (r *reader) runBlock(b block) {
	r.prepare("stand-ins", "stand_ins "+strings.Join(b.standIns, " "))
	for _, c := range b.commands {
		if h, ok := r.takeHook("before", c); ok {
			r.prepare(h.heading, h.script)
		}
		out, err := r.runCommand(c)
		if err != nil {
			r.Fatalf("docs/%s.md:%d: %s failed: %v\n%s", r.page, c.line, c.text, err, out)
		}
		r.Logf("$ %s\n%s", c.text, out)
		if word := missingWord(c.output, out); word != "" {
			r.Errorf("docs/%s.md:%d: the output lacks %q. The page shows:\n%s", r.page, c.line, word, c.output)
		}
		if h, ok := r.takeHook("after", c); ok {
			r.prepare(h.heading, h.script)
		}
	}
}

func (r *reader) runCommand(c command) (string, error) {
	if strings.Contains(c.output, "[y/N] y") {
		r.prepare("the answer", "keys y")
	}
	line := "example '" + strings.ReplaceAll(c.text, "'", `'\''`)
	if h, ok := r.takeHook("background", c); ok {
		r.prepare(h.heading, line+" >$OUTPUT 2>&1 &'\n"+h.script)
		return r.shell.run("cat $OUTPUT")
	}
	out, err := r.shell.run(line + "'")
	if h, ok := r.takeHook("fails", c); ok {
		if _, failed := errors.AsType[exitCode](err); !failed {
			return out, fmt.Errorf("want an exit code other than 0, got %v", err)
		}
		r.prepare(h.heading, h.script)
		return out, nil
	}
	return out, err
}

var (
	word = regexp.MustCompile(`\w+`)
	// varying matches the words that are ignored when a command's output is compared with the manual: numbers, times,
	// units, and the "y" that is typed at a prompt.
	varying = regexp.MustCompile(`\d|^(now|never|minutes?|seconds?|ago|ms|B|[KMG]iB|y)$`)
)

// missingWord compares the output shown in the manual with what the command printed. It returns the first shown word
// that is missing or out of order in the printed text, or "" if there is none.
func missingWord(shown, printed string) string {
	rest := word.FindAllString(printed, -1)
	for _, w := range slices.DeleteFunc(word.FindAllString(shown, -1), varying.MatchString) {
		singular := strings.TrimRight(w, "es")
		i := slices.IndexFunc(rest, func(p string) bool { return strings.TrimRight(p, "es") == singular })
		if i < 0 {
			return w
		}
		rest = rest[i+1:]
	}
	return ""
}

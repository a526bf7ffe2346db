package main

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"pier/test/kit/saved"
)

// referenceSite is a node on which the tag team/app:1 has moved from the image old to the image current.
type referenceSite struct {
	t                  *testing.T
	host, dataDir      string
	old, current       string
	fullOld, fullImage string
}

func newReferenceSite(t *testing.T) referenceSite {
	server, dataDir := startNodeWithRoot(t)
	s := referenceSite{t: t, host: strings.TrimPrefix(server, "http://"), dataDir: dataDir}

	s.old = s.push()
	s.current = s.push()
	s.fullOld = s.host + "/team/app:1@" + s.old
	s.fullImage = s.host + "/team/app:1@" + s.current
	return s
}

func (s referenceSite) push() string {
	tag, tagErr := name.NewTag(s.host + "/team/app:1")
	img, imageErr := random.Image(100, 1)
	if tagErr != nil || imageErr != nil {
		s.t.Fatalf("make an image: %v, %v", tagErr, imageErr)
	}

	root := remote.WithAuth(&authn.Basic{Username: "root", Password: "correct horse"})
	if err := remote.Write(tag, img, root); err != nil {
		s.t.Fatal(err)
	}

	d, err := img.Digest()
	if err != nil {
		s.t.Fatal(err)
	}
	return d.String()
}

// want runs a command, checks its exit code and a part of its output, and returns the whole output.
func (s referenceSite) want(line string, wantCode int, wantText string) string {
	s.t.Helper()

	code, stdout, stderr := runCommandLine(s.t, line+" --data-dir "+s.dataDir)
	if code != wantCode || !strings.Contains(stdout+stderr, wantText) {
		s.t.Errorf("pier %s exited with %d and printed %q, want %d and %q", line, code, stdout+stderr, wantCode, wantText)
	}
	return stdout + stderr
}

// importLine returns the beginning of a dry run that imports the node's own images under other names.
func (s referenceSite) importLine() string {
	password := saved.Forms("correct horse")[0].File(s.t, "password")
	return "import http://" + s.host + " --as copy --dry-run --skip-untagged --user root --password-file " + password
}

func TestCommandsAcceptFullReferences(t *testing.T) {
	s := newReferenceSite(t)
	_, port, _ := strings.Cut(s.host, ":")

	for _, host := range []string{s.host, "http://" + s.host, "localhost:" + port, "[::1]:" + port} {
		output := s.want("image show "+host+"/team/app:1@"+s.old, 0, s.old)
		if strings.Contains(output, "is taken") {
			t.Errorf("pier image show with the host %s printed %q, want no warning about it", host, output)
		}
	}

	s.want("image history "+s.fullImage, 0, s.old[:19])
	s.want("image rm --dry-run "+s.fullImage, 0, "team/app:1")
	s.want("image rollback --dry-run "+s.host+"/team/app:1 --to "+s.fullOld, 0, "to "+s.old[:19])
	s.want("storage why "+s.fullImage, 0, "tagged 1")
	s.want(s.importLine()+" "+s.fullImage, 0, "1 repository")

	s.want("image rm --dry-run old.lan:5000/team/app:1", 2, "old.lan:5000 is not a known name")
	s.want("image rm --dry-run old.lan/team/app:1", 1, "old.lan/team/app")
	s.want("image rm --dry-run 127.0.0.1:1/team/app:1", 0, "warning: 127.0.0.1:1 is taken for this registry")
	s.want("image rollback --dry-run team/app:1 --to team/other@"+s.old, 1, "no image that matches")
}

func TestInUseListsAreReadInEverySavedForm(t *testing.T) {
	s := newReferenceSite(t)
	const set = "image in-use set --name prod"

	for list, warning := range map[string]string{
		s.fullOld + "\n3f227cd1404b\n": "also has their names: 3f227cd1404b\n",

		fmt.Sprintf("[\n{\"image\": %q},\n{\"image\": \"Typo\"}\n]", s.fullOld): `are left out: "Typo"`,
	} {
		for _, form := range saved.Forms(list) {
			useStandardInput(t, string(form.Data))
			s.want(set, 0, warning)
			s.want("image in-use ls prod", 0, "team/app:1\nteam/app@"+s.old+"\n")
		}
	}

	for _, form := range saved.Forms(s.fullImage + "\nThe connection was refused\n") {
		useStandardInput(t, string(form.Data))
		s.want(set, 1, `standard input, line 2: "The" is not an image reference`)
	}
	s.want("image in-use ls prod", 0, s.old)
}

func TestDigestsFilesAreReadInEverySavedForm(t *testing.T) {
	s := newReferenceSite(t)
	export := "export " + filepath.Join(t.TempDir(), "app.tar") + " team/app --dry-run"

	for _, line := range []string{export, s.importLine() + " team/app"} {
		for _, form := range saved.Forms(s.fullOld + " # the previous release\n") {
			s.want(line+" --digests "+form.File(t, "digests"), 0, "1 untagged image")
		}

		for wrong, message := range map[string]string{
			"team/app:1":                     `digests, line 2: "team/app:1" is not of the form`,
			"old.lan:5000/team/app@" + s.old: "digests, line 2: ",
		} {
			s.want(line+" --digests "+saved.Forms(s.fullOld + "\n" + wrong)[0].File(t, "digests"), 2, message)
		}
	}
}

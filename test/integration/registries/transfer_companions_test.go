package registries

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/images/transfer"
	"pier/test/kit/cosign"
	"pier/test/kit/harness"
)

// exportOnly exports the images that a pattern selects.
func (s importSite) exportOnly(pattern string) (string, transfer.Result) {
	s.T.Helper()

	file := filepath.Join(s.T.TempDir(), "bundle.tar")
	options := transfer.ExportOptions{Patterns: []string{pattern}}
	out, err := transfer.Export(s.T.Context(), s.Nodes[0].Control(), file, options)
	s.Must(err)
	wantFailures(s.T, out.Result)
	return file, out.Result
}

func wantNoteOn(t testing.TB, result transfer.Result, image, text string) {
	t.Helper()

	matches := func(note transfer.Note) bool { return note.Image == image && strings.Contains(note.Text, text) }
	if !slices.ContainsFunc(result.Notes, matches) {
		t.Errorf("the transfer's notes = %v, want one on %s with %q", result.Notes, image, text)
	}
}

func TestTaggedPlatformTakesItsSignedIndexAlong(t *testing.T) {
	inBubble(t, func(t *testing.T, home importSite) {
		platform := imageOfYear(2020, layer())
		build, other := index(platform, attestation(platform)), index(platform, attestation(platform))
		home.push("app", map[string]object{"build-1": build, "build-2": other, "v1": platform})

		key := cosign.NewKey()
		signed := key.Sign(build.Digest)
		home.Must(home.Nodes[0].Push(harness.Image{
			Repo: "app", Tag: signed.Digest().String(), Manifest: signed.Body(), Digest: signed.Digest(), Blobs: signed.Blobs,
		}))

		away := importSite{harness.Start(t, 1)}
		operator := away.Nodes[0].Control()
		away.Must(client.AddUser.Run(t.Context(), operator, client.UserRequest{Name: "root", Password: "root's password"}))
		away.Must(client.AddSigner.Run(t.Context(), operator, client.Signer{Name: "release", Keys: []string{key.Public()}}))

		policy := client.Policy{Pattern: "**", Signers: []string{"release"}, SignedTags: []string{"v*"}}
		away.Must(client.SetPolicy.Run(t.Context(), operator, policy))

		file, result := home.exportOnly("app:v1")
		wantNoteOn(t, result, "app:v1", "the index "+build.Digest.String()+" was added")

		away.runImport(file, transfer.Options{})
		for d, want := range map[digest.Digest]bool{platform.Digest: true, build.Digest: true, other.Digest: false} {
			if has, err := operator.HasManifest(t.Context(), "app", d); has != want || err != nil {
				t.Errorf("the other site has %s = %t, %v, want %t", d, has, err, want)
			}
		}

		_, _, err := home.Nodes[0].Want(202, "DELETE", "/v2/app/manifests/build-1", nil)
		home.Must(err)

		_, result = home.exportOnly("app:v1")
		wantNoteOn(t, result, "app:v1", "signature was left out")
		if result.Untagged != 0 {
			t.Errorf("the bundle has the untagged images %v, want no build that was deleted by hand", result.UntaggedImages)
		}
	})
}

func TestExportNamesARepositoryThatHasOnlySignatures(t *testing.T) {
	inBubble(t, func(t *testing.T, s importSite) {
		app := imageOfYear(2020, layer())
		s.push("team/app", map[string]object{"1": app})
		s.push("team/signatures", map[string]object{"@signature": newSignature(app)})

		_, result := s.exportOnly("team/**")
		wantNoteOn(t, result, "team/signatures", "left out")
	})
}

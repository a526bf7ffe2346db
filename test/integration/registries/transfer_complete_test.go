package registries

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/images/mirror"
	"pier/images/propose"
	"pier/images/transfer"
	"pier/internal/egress"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/test/kit/upstream"
)

func wantNote(t testing.TB, r transfer.Omissions, text string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(r.Notes), text) {
		t.Errorf("the transfer's notes = %v\nwant one that contains %q", r.Notes, text)
	}
}

// wantKept checks that an untagged manifest is protected from garbage collection if want is true, and unprotected
// otherwise.
func (s importSite) wantKept(repo string, o object, want bool) {
	s.T.Helper()
	s.wantImages(repo, map[string]object{"@": o})

	_, err := s.Nodes[0].Control().Tags(s.T.Context(), repo) // This brings the state up to date.
	s.Must(err)

	if kept, err := s.Nodes[0].State().IsKept(oci.Repo(repo), o.Digest); kept != want || err != nil {
		s.T.Errorf("%s@%s is protected from garbage collection = %v, want %v (error: %v)", repo, o.Digest, kept, want, err)
	}
}

func TestOverwrittenTagIsImportedWithoutANote(t *testing.T) {
	old := imageOfYear(2020)
	files := tree{}.distribution("app", map[string]object{"1": imageOfYear(2021), "@": old})
	files[top+"repositories/app/_manifests/tags/1/index/sha256/"+old.Digest.Encoded()+"/link"] = []byte(old.Digest)
	dir := files.write(t)

	inBubble(t, func(t *testing.T, s importSite) {
		result := s.runImport(dir, transfer.Options{})
		if len(result.Notes) > 0 {
			t.Errorf("the import's notes = %v, want none", result.Notes)
		}
		s.wantKept("app", old, true)
	})
}

func TestUntaggedImagesAreImportedAndKept(t *testing.T) {
	platform := imageOfYear(2020, layer())
	pinned := index(platform)
	images := map[string]object{"1": imageOfYear(2021), "@1": pinned, "@2": platform, "@3": newSignature(pinned)}
	dir := tree{}.distribution("app", images).distribution("bare", map[string]object{"@": pinned}).write(t)

	inBubble(t, func(t *testing.T, s importSite) {
		check := func(repo string) {
			t.Helper()
			s.wantKept(repo, pinned, true)
			s.wantKept(repo, platform, false)
			s.wantKept(repo, images["@3"], false)
		}

		wantNote(t, s.runImport(dir, transfer.Options{SkipUntagged: true}).Omissions, "bare untagged images were left out")
		planned := s.runImport(dir, transfer.Options{DryRun: true})
		s.wantNoManifest("app", pinned)

		result := s.runImport(dir, transfer.Options{})
		if result.Untagged != 2 || !slices.Equal(result.UntaggedImages, planned.UntaggedImages) {
			t.Errorf("the import = %+v\nwant the same 2 untagged images as in the dry run: %+v", result, planned)
		}
		wantNote(t, result.Omissions, "Harbor")
		check("app")
		s.wantKept("bare", pinned, true)

		s.runImport(tree{}.layout("", images).write(t), selecting("layout"))
		check("layout")
		s.runImport(tree{}.layout("zot", images).write(t), transfer.Options{})
		check("zot")

		fromPier := &migration{importSite: s, url: s.Nodes[0].URL()}
		_, err := fromPier.importWith(selecting("factory/app", "app"))
		s.Must(err)
		check("factory/app")

		file, exported := s.runExport(t.TempDir(), "bundle.tar", "")
		wantNote(t, exported.Omissions, "left out (1)")
		byDigest := transfer.ExportOptions{Patterns: []string{"app@" + pinned.Digest.String()}}
		_, err = transfer.Export(t.Context(), s.Nodes[0].Control(), file, byDigest)
		s.Must(err)
		s.runImport(file, selecting("away"))
		check("away/app")
		s.wantTags("away/app", "")

		mixed := tree{}.layout("", map[string]object{"a:1": images["1"], "b:1": images["1"], "@": pinned}).write(t)
		s.runImport(mixed, transfer.Options{}, "(unnamed) --as")
		s.runImport(mixed, selecting("", "c@"+pinned.Digest.String()))
		s.wantKept("c", pinned, true)
	})
}

func TestUntaggedRegistryImagesAreImportedIfNamedOrListed(t *testing.T) {
	inBubble(t, func(t *testing.T, s importSite) {
		m := newMigration(s)
		m.publish("1", imageOfYear(2020))
		named, listed, absent := m.publish("", imageOfYear(2021)), m.publish("", imageOfYear(2022)), imageOfYear(2023)

		o := selecting("", "app")
		o.Digests = []string{"app:old@" + named.Digest.String(), "app@" + absent.Digest.String()}
		result, err := m.importWith(o)
		s.Must(err)
		wantFailures(t, result, o.Digests[1]+" lacks the manifest")
		wantNote(t, result.Omissions, "doesn't list untagged images, so only those that you named")
		s.wantKept("app", named, true)

		m.hub.Fail(upstream.Only(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
			fmt.Fprintf(w, `{"child":[],"tags":["1"],"manifest":{%q:{"tag":[],"imageSizeBytes":"1"}}}`, listed.Digest)
		}, "/tags/list"))
		m.run("*")
		s.wantKept("app", listed, true)

		m.hub.Fail(upstream.Only(upstream.Status(http.StatusForbidden), "/tags/list"))
		result, err = m.importWith(selecting("unlisted", "app:1", o.Digests[0]))
		s.Must(err)
		wantNote(t, result.Omissions, "refuses to list tags")
		s.wantTags("unlisted/app", "1=2020")
		s.wantKept("unlisted/app", named, true)
	})
}

func TestIndexWithMissingPlatformsCanBeImportedAndExported(t *testing.T) {
	present, absent, withoutLayer := imageOfYear(2020, layer()), imageOfYear(2020, layer()), imageOfYear(2020, layer())
	files := tree{"manifest.json": []byte("[]")}.layout("", map[string]object{
		"factory/app:1": index(absent, present, withoutLayer), "factory/app:empty": index(absent),
	})
	delete(files, "blobs/sha256/"+absent.Digest.Encoded())
	delete(files, "blobs/sha256/"+withoutLayer.parts[0].Digest.Encoded())
	saved := writeFile(t, files.tar(t))

	inBubble(t, func(t *testing.T, s importSite) {
		for _, dryRun := range []bool{true, false, false} {
			result := s.runImport(saved, transfer.Options{DryRun: dryRun}, "factory/app:empty only its index")
			wantNote(t, result.Omissions, absent.Digest.String())
		}

		dir := t.TempDir()
		monday, _ := s.runExport(dir, "monday.tar", "")
		s.runImport(monday, selecting("away"))
		s.wantTags("away/factory/app", "1=2020")
		s.wantImages("away/factory/app", map[string]object{"@": present})

		s.push("factory/app", map[string]object{"@": absent})
		tuesday, _ := s.runExport(dir, "tuesday.tar", monday)
		s.runImport(tuesday, selecting("away"))
		s.wantKept("away/factory/app", absent, false)
	})
}

func TestBundleReusesLayersOnlyFromSelectedRepositories(t *testing.T) {
	inBubble(t, func(t *testing.T, s importSite) {
		dir, images := t.TempDir(), map[string]object{"1": imageOfYear(2020, layer())}
		s.push("factory/private", images)
		monday, _ := s.runExport(dir, "monday.tar", "")
		s.push("factory/public", images)
		tuesday, _ := s.runExport(dir, "tuesday.tar", monday)
		s.runImport(monday, selecting("away", "factory/*"))

		s.runImport(tuesday, selecting("away", "factory/pub*"), "factory/public:1 no selected repository")
		s.runImport(tuesday, selecting("away", "factory/*"))
		s.wantImages("away/public", images)
	})
}

func TestBundleCrossesNamespacesOnlyWithPatterns(t *testing.T) {
	inBubble(t, func(t *testing.T, s importSite) {
		dir, private := t.TempDir(), imageOfYear(2020, layer())
		s.push("factory/a/app", map[string]object{"1": private})
		monday, _ := s.runExport(dir, "monday.tar", "")

		// The first repository gets the layer legitimately, and must not pass it on to the second.
		borrowers := []string{"factory/a/web", "factory/b/app"}
		for _, repo := range borrowers {
			s.push(repo, map[string]object{"1": private})
		}
		tuesday, _ := s.runExport(dir, "tuesday.tar", monday)
		for _, repo := range borrowers {
			s.Must(client.DeleteRepository.Run(t.Context(), s.Nodes[0].Control(), client.RepositoryName{Repository: repo}))
		}

		s.runImport(tuesday, selecting(""), "factory/b/app:1 cross namespaces")
		s.runImport(tuesday, selecting("/"), "factory/b/app:1 cross namespaces")
		s.runImport(tuesday, selecting("", "**"))
	})
}

func TestBundleGivesALayerToNewReadersOnlyIfItIsTrusted(t *testing.T) {
	inBubble(t, func(t *testing.T, s importSite) {
		ctx, admin := t.Context(), s.Nodes[0].Control()
		dir, images := t.TempDir(), map[string]object{"1": imageOfYear(2020, layer())}

		s.push("factory/payroll", images)
		monday, _ := s.runExport(dir, "monday.tar", "")
		s.push("factory/vendor", images)
		tuesday, _ := s.runExport(dir, "tuesday.tar", monday)
		s.runImport(monday, selecting("away"))

		s.Must(client.AddUser.Run(ctx, admin, client.UserRequest{Name: "root", Password: "root's own"}))
		s.Must(client.AddGrant.Run(ctx, admin, client.Grant{Subject: "anonymous", Right: "pull", Pattern: "**/vendor"}))
		s.runImport(tuesday, selecting("away"), "factory/vendor:1 --share-layers")

		result, err := s.tryImport(tuesday, transfer.ImportOptions{Options: selecting("away"), ShareLayers: true})
		s.Must(err)
		wantFailures(t, result)
	})
}

// An archive names an image that the registry has, in order to get its layer into another repository.
func TestArchiveCannotGetALayerWithoutItsBytes(t *testing.T) {
	inBubble(t, func(t *testing.T, s importSite) {
		private := layer()
		img := imageOfYear(2020, private)
		s.push("factory/payroll", map[string]object{"1": img})
		s.push("factory/vendor", map[string]object{"1": img})
		name, _ := s.runExport(t.TempDir(), "crafted.tar", "")

		archive, err := os.ReadFile(name)
		s.Must(err)
		s.Must(os.WriteFile(name, bytes.ReplaceAll(archive, private.data, make([]byte, len(private.data))), 0o600))

		s.push("away/factory/payroll", map[string]object{"0": imageOfYear(2021, private)})
		result, err := s.tryImport(name, transfer.ImportOptions{Options: selecting("away")})
		s.Must(err)

		if !slices.ContainsFunc(result.Failures, func(f transfer.Failure) bool { return f.Image == "factory/vendor:1" }) {
			t.Errorf("the import's failures = %v, want one for factory/vendor:1", result.Failures)
		}
	})
}

func TestExportFetchesTheSignaturesOfACachedImage(t *testing.T) {
	inBubble(t, func(t *testing.T, s importSite) {
		m := newMigration(s)
		img, other := m.publish("1", index(imageOfYear(2020, layer()))), m.publish("2", imageOfYear(2021))
		signed, unwanted := m.publish(signatureTag(img), imageOfYear(2022)), m.publish(signatureTag(other), imageOfYear(2023))
		referrer := m.publish("", newSignature(img))

		u := mirror.NewUpstream(m.url)
		u.As = "factory"
		u.Network = egress.Loopback
		s.Must(s.Nodes[0].Mirror().Put(t.Context(), propose.Internal("test"), u))
		s.Eventually("the index is cached", func() bool {
			_, _, err := s.Nodes[0].Want(200, "GET", "/v2/factory/app/manifests/1", nil)
			return err == nil
		})

		file := filepath.Join(t.TempDir(), "bundle.tar")
		_, err := transfer.Export(t.Context(), s.Nodes[0].Control(), file, transfer.ExportOptions{Patterns: []string{"**"}})
		s.Must(err)
		s.runImport(file, selecting("away", "factory/app"))
		s.wantImages("away", map[string]object{"1": img, signatureTag(img): signed, "@": referrer})
		s.wantNoManifest("away", unwanted)

		m.hub.Fail(upstream.Only(upstream.Status(http.StatusBadGateway), "/referrers/"))
		s.advanceClock(u.Fresh)
		_, exported := s.runExport(t.TempDir(), "unconfirmed.tar", "")
		wantNote(t, exported.Omissions, "may be missing")
		if exported.Referrers != 1 {
			t.Errorf("the export = %+v, want it to include the 1 cached referrer", exported)
		}
	})
}

func TestTagPreconditionIsEnforcedWithSHA512(t *testing.T) {
	inBubble(t, func(t *testing.T, s importSite) {
		current, next := imageOfYear(2020), imageOfYear(2021)
		s.push("app", map[string]object{"1": current, "2": next})
		control := s.Nodes[0].Control()

		push := model.ManifestPush{
			MediaType: next.MediaType, Digest: digest.SHA512.FromBytes(next.data), Body: next.data, Tag: "1",
		}
		if control.PushManifest(t.Context(), "app", push) == nil {
			t.Error("the push succeeded although the tag doesn't match its precondition, want an error")
		}

		push.Replaces = current.Digest
		for range 2 {
			s.Must(control.PushManifest(t.Context(), "app", push))
		}
		s.wantImages("app", map[string]object{"1": next})
	})
}

package registries

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/images/transfer"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// runExport writes a bundle of factory/** into a directory, checks which images fail, and returns the bundle's path and
// the export's result.
func (s importSite) runExport(dir, name, since string, failures ...string) (string, transfer.Exported) {
	s.T.Helper()
	o := transfer.ExportOptions{Patterns: []string{"factory/**"}, Since: since, DryRun: true}
	file := filepath.Join(dir, name)
	planned, err := transfer.Export(s.T.Context(), s.Nodes[0].Control(), file, o)
	s.Must(err)
	o.DryRun = false
	out, err := transfer.Export(s.T.Context(), s.Nodes[0].Control(), file, o)
	s.Must(err)
	wantFailures(s.T, out.Result, failures...)
	if len(failures) == 0 && (planned.Bytes != out.Bytes || planned.Referrers != out.Referrers) {
		s.T.Errorf("the export of %s = %+v\nwant the same bytes and referrers as in the dry run: %+v", name, out, planned)
	}
	return file, out
}

func TestIncrementalBundlesContainOnlyChanges(t *testing.T) {
	tier.Full(t)

	inBubble(t, func(t *testing.T, home importSite) {
		away, dir, images := importSite{harness.Start(t, 1)}, t.TempDir(), sampleImages()
		home.runImport(tree{}.layout("", images).write(t), selecting("factory/app"))
		home.push("office", map[string]object{"1": imageOfYear(2020, layer())})
		monday, out := home.runExport(dir, "monday.tar", "")
		if out.Added != 4 || out.Referrers != 3 || out.Blobs != 12 || out.After != "" {
			t.Errorf("the export of monday.tar = %+v, want 4 added tags, 3 referrers, 12 blobs and no predecessor", out)
		}

		// Before the second (Tuesday) export, move a tag, give an index a second tag, and put an old image in a new
		// repository.
		images["1.9"], images["latest"] = imageOfYear(2022, images["1.9"].parts[0], layer()), images["1.10"]
		home.push("factory/app", map[string]object{"1.9": images["1.9"], "latest": images["latest"]})
		released := map[string]object{"1": images["1.10"]}
		home.push("factory/released", released)
		tuesday, out := home.runExport(dir, "tuesday.tar", monday)
		if out.Added != 2 || out.Moved != 1 || out.Referrers != 0 || out.Blobs != 2 || out.After != "monday.tar" {
			t.Errorf("the export of tuesday.tar = %+v, want 2 added tags, 1 moved, no referrers and 2 blobs after monday.tar",
				out)
		}
		quiet, _ := home.runExport(dir, "quiet.tar", tuesday)

		// Before the Friday export, only add a signature to a platform image that was already exported.
		images["@new"] = newSignature(images["amd64"])
		home.push("factory/app", map[string]object{"@": images["@new"]})
		friday, out := home.runExport(dir, "friday.tar", quiet)
		if out.Added+out.Moved != 0 || out.Referrers != 1 || out.Blobs != 1 || out.After != "tuesday.tar" {
			t.Errorf("the export of friday.tar = %+v, want only 1 referrer and 1 blob after tuesday.tar", out)
		}

		refused := func(file, needs string) {
			t.Helper()
			_, err := away.tryImport(file, transfer.ImportOptions{})
			if order, ok := errors.AsType[*transfer.OrderError](err); !ok || order.Needs != needs {
				t.Errorf("importing %s out of order = %v, want an OrderError that asks for %s", file, err, needs)
			}
		}
		refused(tuesday, "monday.tar")
		away.wantTags("factory/app", "")
		early := transfer.ImportOptions{Options: selecting("early", "factory/app:1.9"), AnyOrder: true}
		r, err := away.tryImport(tuesday, early)
		away.Must(err)
		wantFailures(t, r, "factory/app:1.9 came with monday.tar")
		away.runImport(monday, transfer.Options{})
		refused(friday, "tuesday.tar")
		for _, file := range []string{tuesday, quiet, friday, tuesday} {
			away.runImport(file, transfer.Options{})
		}
		away.wantImages("factory/app", images)
		away.wantImages("factory/released", released)
		away.wantNoManifest("factory/released", images["@new"])
		away.wantTags("factory/app", "latest=2030 1.9=2030 amd64=2021 1.10=2021")
		away.wantTags("office", "")
		for _, file := range []string{monday, tuesday, friday} {
			away.runImport(file, selecting("narrow", "factory/app:amd64"))
		}
		away.wantImages("narrow", map[string]object{"amd64": images["amd64"], "@": images["@new"]})
	})
}

// Importing an incremental bundle must warn if the destination lacks tags that the previous bundle delivered, for
// example because a retention policy deleted them.
func TestImportWarnsIfThePreviousBundleIsIncomplete(t *testing.T) {
	inBubble(t, func(t *testing.T, s importSite) {
		dir := t.TempDir()
		s.push("factory/app", map[string]object{"1": imageOfYear(2020, layer()), "2": imageOfYear(2020, layer())})
		monday, _ := s.runExport(dir, "monday.tar", "")
		s.push("factory/app", map[string]object{"3": imageOfYear(2020, layer())})
		tuesday, _ := s.runExport(dir, "tuesday.tar", monday)

		s.runImport(monday, selecting("away"))
		s.Must(client.DeleteImages.Run(t.Context(), s.Nodes[0].Control(),
			client.DeleteRequest{Repository: "away/factory/app", Tags: []client.TagAt{{Tag: "1"}}}))

		_, err := s.tryImport(tuesday, transfer.ImportOptions{Options: selecting("away"), Warn: func(text string) {
			wantError(t, errors.New(text), "only 1 of the 2 changes of monday.tar")
			monday = ""
		}})
		if err != nil || monday != "" {
			t.Errorf("importing tuesday.tar = %v, warned = %t, want success with a warning", err, monday == "")
		}

		s.wantTags("away/factory/app", "3=2030 2=2030")
	})
}

// An export must leave out an image that it can't read, and the next incremental bundle must contain that whole image.
func TestDamagedImageIsLeftForTheNextExport(t *testing.T) {
	inBubble(t, func(t *testing.T, s importSite) {
		dir := t.TempDir()
		images := map[string]object{"bad": imageOfYear(2020, layer(), layer()), "good": imageOfYear(2020, layer())}
		s.push("factory/app", images)
		s.Must(os.Remove(s.Nodes[0].BlobPath(images["bad"].parts[1].Digest)))
		monday, _ := s.runExport(dir, "monday.tar", "", "factory/app:bad ")
		s.push("factory/app", map[string]object{"bad": images["bad"]})
		tuesday, _ := s.runExport(dir, "tuesday.tar", monday)
		s.runImport(monday, selecting("away"))
		s.runImport(tuesday, selecting("away"))
		s.wantImages("away/factory/app", images)
	})
}

func TestInterruptedExportsAndTruncatedBundlesFail(t *testing.T) {
	inBubble(t, func(t *testing.T, s importSite) {
		dir := t.TempDir()
		s.push("factory/app", sampleImages())
		ctx, interrupt := context.WithCancel(t.Context())
		o := transfer.ExportOptions{Patterns: []string{"**"}, Progress: func(r transfer.Result) {
			if r.Blobs == 3 {
				interrupt()
			}
		}}
		_, err := transfer.Export(ctx, s.Nodes[0].Control(), filepath.Join(dir, "monday.tar"), o)
		if left, _ := os.ReadDir(dir); !errors.Is(err, context.Canceled) || len(left) > 0 {
			t.Errorf("an interrupted export left the files %v and returned %v, want no files and context.Canceled", left, err)
		}

		monday, _ := s.runExport(dir, "monday.tar", "")
		o.Since = monday
		_, err = transfer.Export(t.Context(), s.Nodes[0].Control(), monday, o)
		wantError(t, err, "can't replace it")
		data, err := os.ReadFile(monday)
		s.Must(err)
		for size := len(data) - 1024 - 512; size > 512; size -= 256 { // The end of a tar archive is only padding.
			s.Must(os.Truncate(monday, int64(size)))
			_, err := s.tryImport(monday, transfer.ImportOptions{})
			wantError(t, err, "truncated")
		}
	})
}

// A manifest can name the digest of a layer that its repository doesn't have. Neither an import nor an export may add
// that layer to the repository.
func TestPrivateLayersStayPrivate(t *testing.T) {
	secret := layer()
	private := map[string]object{"1": imageOfYear(2020, secret)}
	secret.URLs = []string{"https://example.org/foreign"}
	thief := imageOfYear(2020, secret)
	thief.parts = thief.parts[1:]
	public := map[string]object{"1": thief}

	files := tree{}.distribution("factory/private", private)
	for i := range 10 { // These are more repositories than are copied in parallel, so some follow the private one.
		files.distribution(fmt.Sprint("factory/public", i), public)
	}
	dir := files.write(t)

	inBubble(t, func(t *testing.T, s importSite) {
		s.runImport(dir, transfer.Options{})
		monday, _ := s.runExport(t.TempDir(), "monday.tar", "")
		s.runImport(monday, selecting("away"))

		for _, repo := range []string{"factory/public9", "away/factory/public9"} {
			s.wantImages(repo, public)
			_, _, err := s.Nodes[0].Want(404, "HEAD", "/v2/"+repo+"/blobs/"+secret.Digest.String(), nil)
			s.Must(err)
		}
	})
}

func TestExportWithoutThePushPermissionNotesUntaggedImages(t *testing.T) {
	inBubble(t, func(t *testing.T, s importSite) {
		s.push("app", map[string]object{"1": imageOfYear(2020), "@": imageOfYear(2021)})

		control := s.Nodes[0].Control()
		s.Must(client.AddUser.Run(t.Context(), control, client.UserRequest{Name: "root", Password: "root's password"}))
		robot, err := client.AddRobot.Do(t.Context(), control, client.RobotRequest{
			Name: "reader", Grants: []client.Grant{{Right: "pull", Pattern: "app"}},
		})
		s.Must(err)
		reader := client.New(client.Options{
			Server: s.Nodes[0].URL(), Login: client.Login{Robot: "reader", Token: robot.Secret}, Dial: s.DialContext,
		})

		file := filepath.Join(t.TempDir(), "bundle.tar")
		exported, err := transfer.Export(t.Context(), reader, file, transfer.ExportOptions{})
		s.Must(err)
		wantFailures(t, exported.Result)
		wantNote(t, exported.Omissions, "needs the push permission")
	})
}

// blobCheckCounter counts how often an export asks whether a repository has a blob.
type blobCheckCounter struct {
	transfer.Cluster
	checks atomic.Int64
}

func (c *blobCheckCounter) HasBlob(ctx context.Context, repo string, d digest.Digest) (bool, error) {
	c.checks.Add(1)
	return c.Cluster.HasBlob(ctx, repo, d)
}

func TestIncrementalExportDoesNotCheckDeliveredBlobs(t *testing.T) {
	inBubble(t, func(t *testing.T, s importSite) {
		dir := t.TempDir()

		for _, tag := range []string{"1", "2"} {
			s.push("factory/app", map[string]object{tag: imageOfYear(2020, layer())})
			since, _ := s.runExport(dir, "full.tar", "")

			for _, name := range []string{"second.tar", "third.tar"} {
				source := &blobCheckCounter{Cluster: s.Nodes[0].Control()}
				file := filepath.Join(dir, name)

				out, err := transfer.Export(t.Context(), source, file, transfer.ExportOptions{Since: since})
				s.Must(err)
				if checks := source.checks.Load(); checks != 0 || out.Blobs != 0 || out.After != "full.tar" {
					t.Errorf("exporting %s checked %d blobs and returned %+v, want no checks and no blobs after full.tar",
						name, checks, out)
				}
				since = file
			}
		}
	})
}

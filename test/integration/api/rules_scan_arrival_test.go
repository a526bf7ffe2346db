package api

import (
	"path/filepath"

	"pier/api/client"
	"pier/images/transfer"
	"pier/internal/oci"
	"pier/test/kit/harness"
)

// arrival sets up one way for an image without vulnerabilities to reach a repository, such as a push or an import. It
// returns a function that tries to give the image its release tag.
type arrival func(*evasion, harness.Image) (attempt func() error)

var arrivals = map[string]arrival{
	"a push":           (*evasion).arriveByPush,
	"a push by digest": (*evasion).arriveByDigest,
	"a rollback":       (*evasion).arriveByRollback,
	"the trash":        (*evasion).arriveFromTrash,
	"an import":        (*evasion).arriveByImport,
	"a backup":         (*evasion).arriveFromBackup,
}

// checkArrival checks that a clean image gets its tag after one round of scans and one retry, and no sooner.
func (e *evasion) checkArrival(way string) {
	repo := e.newName("prod/clean")
	img := oneOf(e, harness.NewImage(repo, "v1", 10), harness.NewMultiPlatformImage(repo, "v1", 10))

	attempt := arrivals[way](e, img)
	if err := attempt(); err == nil {
		e.T.Fatalf("an image from %s got its tag without a scan, want a refusal", way)
	}

	e.scanListed(repo)
	err := attempt()
	if tagged, _ := e.node.State().ResolveTag(oci.Repo(repo), "v1"); err != nil || tagged != img.Digest {
		e.T.Fatalf("after a scan, the image from %s left the tag at %q, want %s; error: %v", way, tagged, img.Digest, err)
	}
}

func (e *evasion) arriveByPush(img harness.Image) func() error {
	return func() error { return e.pusher.Push(img) }
}

func (e *evasion) arriveByDigest(img harness.Image) func() error {
	e.Must(e.pusher.Push(withRepoAndTag(img, img.Repo, img.Digest.String())))
	return func() error { return e.moveTag(img, img.Tag) }
}

// arriveByRollback pushes img and overwrites its tag while no scan is required. It then requires scans, and returns a
// function that rolls the tag back to img.
func (e *evasion) arriveByRollback(img harness.Image) func() error {
	e.setGate(client.Policy{ScannedTags: []string{"none"}})
	e.Must(e.pusher.Push(img))
	e.Must(e.pusher.Push(harness.NewImage(img.Repo, img.Tag, 10)))
	e.setGate(client.Policy{ScannedTags: []string{"v*"}})

	return func() error { return e.moveTag(img, img.Tag) }
}

func (e *evasion) arriveFromTrash(img harness.Image) func() error {
	attempt := e.arriveByDigest(img)

	e.deleteImage(img)
	for platform := range img.Platforms {
		e.deleteImage(harness.Image{Repo: img.Repo, Digest: platform})
	}
	return attempt
}

// pushToStaging pushes and scans the image in a repository without a gate, and returns that repository's name.
func (e *evasion) pushToStaging(img harness.Image) string {
	repo := e.newName("staging/app")
	e.Must(e.pusher.Push(withRepoAndTag(img, repo, img.Tag)))
	e.scanListed(repo)
	return repo
}

func (e *evasion) arriveByImport(img harness.Image) func() error {
	var options transfer.ImportOptions
	options.Patterns = []string{e.pushToStaging(img)}
	options.As = img.Repo

	file := filepath.Join(e.T.TempDir(), "bundle.tar")
	_, err := transfer.Export(e.T.Context(), e.operator, file, transfer.ExportOptions{Patterns: options.Patterns})
	e.Must(err)

	return func() error {
		source, err := transfer.Open(e.T.Context(), file, transfer.OpenOptions{})
		e.Must(err)
		defer func() { e.Must(source.Close()) }()

		result, err := transfer.Import(e.T.Context(), source, e.operator, options)
		return withFailures(err, result)
	}
}

func (e *evasion) arriveFromBackup(img harness.Image) func() error {
	staged := e.pushToStaging(img)
	point, err := e.backup.Run(e.T.Context(), e.operator, noProgress)
	e.Must(err)

	return func() error {
		_, err := e.backup.RestoreRepositories(e.T.Context(), point, staged, img.Repo, e.operator, noProgress)
		return err
	}
}

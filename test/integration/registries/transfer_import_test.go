package registries

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/fsm"
	"pier/images/propose"
	"pier/images/transfer"
	"pier/internal/oci"
	"pier/test/kit/tier"
)

// sampleImages returns test images that include an index, signatures stored as tags and as referrers, and a referrer of
// a referrer.
func sampleImages() map[string]object {
	base := layer()
	amd, arm, old := imageOfYear(2021, base, layer()), imageOfYear(2021, base, layer()), imageOfYear(2019, base, layer())
	multi, sbom := index(amd, arm), newSignature(arm)
	return map[string]object{
		"1.10": multi, "1.9": old, "amd64": amd, signatureTag(old): imageOfYear(1970, layer()),
		"@1": newSignature(multi), "@2": sbom, "@3": newSignature(sbom),
	}
}

func gzipped(t testing.TB, data []byte) []byte {
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	_, err := w.Write(data)
	must(t, errors.Join(err, w.Close()))
	return out.Bytes()
}

func TestImportCopiesAllImagesFromEachFormat(t *testing.T) {
	tier.Full(t)

	images := sampleImages()
	const byImage = "amd64=2021 1.10=2021 1.9=2019"
	dir, oci := tree{}.distribution("app", images).write(t), tree{}.layout("", images)
	must(t, os.Chtimes(filepath.Join(dir, tagFile("app", "1.9")), date(2012), date(2012)))

	inBubble(t, func(t *testing.T, s importSite) {
		for _, test := range []struct {
			source, as, repo, tags string
			byCreation             bool
		}{
			{dir, "a", "a/app", "1.9=2012 amd64=2010 1.10=2010", false},
			{filepath.Join(dir, top), "b", "b/app", byImage, true},
			{tree{}.layout("team/app", images).write(t), "zot", "zot/team/app", byImage, false},
			{oci.write(t), "dir", "dir", byImage, false},
			{writeFile(t, oci.tar(t)), "tar", "tar", byImage, false},
			{writeFile(t, gzipped(t, oci.tar(t))), "gzip", "gzip", byImage, false},
		} {
			o := selecting(test.as)
			o.ByCreation, o.DryRun = test.byCreation, true
			planned := s.runImport(test.source, o)
			s.wantTags(test.repo, "")

			o.DryRun = false
			r := s.runImport(test.source, o)
			if r.Added != 4 || r.Referrers != 3 || r.Blobs != 12 || fmt.Sprint(r) != fmt.Sprint(planned) {
				t.Errorf("the import as %s = %+v\nwant 4 added tags, 3 referrers and 12 blobs, equal to the dry run: %+v",
					test.as, r, planned)
			}
			s.wantImages(test.repo, images)
			s.wantTags(test.repo, test.tags)

			if r := s.runImport(test.source, o); r.Unchanged != 4 || r.Added+r.Referrers > 0 || r.Bytes > 0 {
				t.Errorf("the repeated import as %s = %+v, want 4 unchanged tags and nothing copied", test.as, r)
			}
			s.wantTags(test.repo, test.tags)
		}
	})
}

// An image from `docker save` keeps its ID. The archive covers two quirks: Docker stores a duplicate layer as a
// symbolic link, and Crane compresses layers.
func TestImportOfDockerSaveKeepsTheImageID(t *testing.T) {
	plain, packed := layer(), layer()
	config := imageOfYear(2020, plain, plain, packed).parts[3]
	name := config.Digest.Encoded() + ".json"
	file := writeFile(t, tree{
		name: config.data, "a/layer.tar": plain.data, "c.tar.gz": gzipped(t, packed.data),
		"manifest.json": marshal([]any{map[string]any{
			"Config": name, "Layers": []string{"a/layer.tar", "b/layer.tar", "c.tar.gz"},
			"RepoTags": []string{"alpine:3", "old.lan:5000/team/app:1"},
		}}),
	}.tar(t, tar.Header{Typeflag: tar.TypeSymlink, Name: "b/layer.tar", Linkname: "../a/layer.tar"}))

	inBubble(t, func(t *testing.T, s importSite) {
		s.runImport(file, transfer.Options{})

		source, err := transfer.Open(t.Context(), file, transfer.OpenOptions{FullNames: true})
		s.Must(err)
		_, err = transfer.Copy(t.Context(), source, s.Nodes[0].Control(), transfer.Options{})
		s.Must(errors.Join(err, source.Close()))

		for repo, tag := range map[string]string{
			"alpine": "3", "team/app": "1", "docker.io/library/alpine": "3", "old.lan-5000/team/app": "1",
		} {
			s.wantTags(repo, tag+"=2020")
			s.wantImages(repo, map[string]object{"@1": config, "@2": plain, "@3": blob("", gzipped(t, packed.data))})
		}
	})
}

func TestImportSelectsAndRenamesImagesByPattern(t *testing.T) {
	images := sampleImages()
	dir := tree{}.distribution("team/app", images).distribution("other", images).write(t)
	inBubble(t, func(t *testing.T, s importSite) {
		s.runImport(dir, selecting("new", "team/*:1.9"))
		s.wantTags("new/app", "1.9=2010")
		s.wantImages("new/app", map[string]object{signatureTag(images["1.9"]): images[signatureTag(images["1.9"])]})
		s.wantNoManifest("new/app", images["@1"])
		s.runImport(dir, selecting("renamed", "team/app:amd*"))
		s.wantTags("renamed", "amd64=2010")
		s.wantNoManifest("renamed", images[signatureTag(images["1.9"])])
		s.runImport(dir, selecting("/", "team/**"))
		s.wantImages("app", images)
		s.wantTags("other", "")
		_, err := s.tryImport(dir, transfer.ImportOptions{Options: selecting("", "nothing/**")})
		wantError(t, err, "no images that match")
		s.runImport(tree{}.layout("", images).write(t), transfer.Options{}, "(unnamed) give it a name with --as")
	})
}

// A layer that several repositories share is uploaded only once, even if the import is interrupted and restarted.
func TestImportCanBeInterrupted(t *testing.T) {
	tier.Full(t)

	base, files := layer(), tree{}
	all := map[string]map[string]object{}
	for i := range 20 {
		repo := fmt.Sprint("app", i)
		all[repo] = map[string]object{"1": imageOfYear(2020, base, layer()), "2": imageOfYear(2020, base, layer())}
		files.distribution(repo, all[repo])
	}
	dir := files.write(t)

	inBubble(t, func(t *testing.T, s importSite) {
		source, err := transfer.Open(t.Context(), dir, transfer.OpenOptions{})
		s.Must(err)

		ctx, interrupt := context.WithCancel(t.Context())
		first, err := transfer.Copy(ctx, source, s.Nodes[0].Control(), transfer.Options{Progress: func(r transfer.Result) {
			if r.Added == 5 {
				interrupt()
			}
		}})
		if s.Must(source.Close()); !errors.Is(err, context.Canceled) || first.Failed > 0 || first.Added == 40 {
			t.Fatalf("the interrupted import = %+v, %v, want a partial result without failures, and context.Canceled",
				first, err)
		}

		if r := s.runImport(dir, transfer.Options{}); r.Added+r.Unchanged != 40 || first.Blobs+r.Blobs > 82 {
			t.Errorf("the second import = %+v\nafter %+v\nwant all 40 tags, and at most 82 blobs in both together", r, first)
		}

		for repo, images := range all {
			s.wantImages(repo, images)
		}
	})
}

func TestImportKeepsNewerTags(t *testing.T) {
	theirs, ours := map[string]object{"1": imageOfYear(2020, layer())}, map[string]object{"1": imageOfYear(2001, layer())}
	dir := tree{}.distribution("app", theirs).write(t)
	inBubble(t, func(t *testing.T, s importSite) {
		s.push("app", ours)
		s.runImport(dir, transfer.Options{}, "app:1 --replace")
		s.wantImages("app", ours)
		s.runImport(dir, transfer.Options{Replace: true})
		s.wantImages("app", theirs)
	})
}

// An import must not move an existing tag to an image without a real creation date. Reproducible builds, for example,
// date their images to 1970.
func TestImageWithoutDateMovesNoTag(t *testing.T) {
	theirs, ours := map[string]object{"1": imageOfYear(1970, layer())}, map[string]object{"1": imageOfYear(2020, layer())}
	dir := tree{}.distribution("app", theirs).write(t)
	inBubble(t, func(t *testing.T, s importSite) {
		s.push("app", ours)
		s.runImport(dir, transfer.Options{ByCreation: true}, "app:1 --replace")
		s.wantImages("app", ours)
	})
}

func TestImportAddsLayersThatAFormerCacheLacks(t *testing.T) {
	img := imageOfYear(2020, layer())
	dir := tree{}.distribution("hub/app", map[string]object{"1": img}).write(t)
	inBubble(t, func(t *testing.T, s importSite) {
		x := s.Nodes[0]
		s.Must(client.AddUpstream.Run(t.Context(), x.Control(), client.UpstreamRequest{
			Name: "hub", Settings: client.UpstreamSettings{"offline": "true", "allow": "**"},
		}))
		_, err := x.Images().Gate.ProposeContent(t.Context(), propose.Internal("test"), fsm.CopyManifest{
			Upstream: "hub", Put: fsm.PutManifest{
				Repo: "hub/app", Digest: img.Digest, MediaType: img.MediaType, Body: img.data, Tags: []oci.Tag{"1"},
			},
		})
		s.Must(err)
		s.runImport(dir, transfer.Options{})
		s.wantImages("hub/app", map[string]object{"1": img})
	})
}

// Each broken image is reported and gets no tag. The others are imported, and no file outside the directory is read.
// The files of a copied directory are newer than any tag in the registry.
func TestCopiedDirectoryDoesNotReplaceALaterBuild(t *testing.T) {
	inBubble(t, func(t *testing.T, s importSite) {
		current, older, newer := imageOfYear(2021, layer()), imageOfYear(2020, layer()), imageOfYear(2022, layer())
		s.push("app", map[string]object{"prod": current, "test": current})
		dir := tree{}.distribution("app", map[string]object{"prod": older, "test": newer}).write(t)

		s.advanceClock(time.Minute)
		for _, tag := range []string{"prod", "test"} {
			s.Must(os.Chtimes(filepath.Join(dir, tagFile("app", tag)), time.Now(), time.Now()))
		}

		s.runImport(dir, transfer.Options{}, "app:prod built later")
		s.wantImages("app", map[string]object{"prod": current, "test": newer})

		s.runImport(dir, transfer.Options{Replace: true})
		s.wantImages("app", map[string]object{"prod": older, "test": newer})
	})
}

func TestImportSkipsAndReportsBrokenImagesInADirectory(t *testing.T) {
	images := map[string]object{}
	for tag := range strings.FieldsSeq("good link missing other pipe short wrong wrong-manifest") {
		images[tag] = imageOfYear(2020, layer())
	}
	images["sparse"] = index(imageOfYear(2020, layer()), imageOfYear(2020, layer()))
	images["@"] = newSignature(images["good"])
	deep := images["good"]
	for range 10 {
		deep = index(deep)
	}

	files := tree{}.distribution("app", images).distribution("deep", map[string]object{"1": deep}).
		distribution("UPPER", images).distribution("private", map[string]object{"1": images["other"]})

	layerOf := func(tag string) string { return dataFile(images[tag].parts[0]) }
	for _, name := range []string{
		layerOf("missing"), layerOf("link"), layerOf("pipe"), dataFile(images["sparse"].parts[1]),
		dataFile(images["@"].parts[0]),
		top + "repositories/app/_layers/sha256/" + images["other"].parts[0].Digest.Encoded() + "/link",
	} {
		delete(files, name)
	}

	files[layerOf("short")], files[layerOf("wrong")] = []byte("short"), bytes.ToLower(files[layerOf("wrong")])
	files[dataFile(images["wrong-manifest"])] = images["good"].data
	files[tagFile("app", "path")] = []byte("sha256:../../../../../../etc/passwd")
	files[layerOf("link")+"x"], files[layerOf("pipe")+"x"] = nil, nil // These files create the parent directories.

	dir, outside := files.write(t), writeFile(t, images["link"].parts[0].data)
	must(t, os.Symlink(outside, filepath.Join(dir, layerOf("link"))))
	must(t, os.Symlink(filepath.Dir(outside), filepath.Join(dir, top, "repositories/elsewhere")))
	must(t, syscall.Mkfifo(filepath.Join(dir, layerOf("pipe")), 0o600))

	inBubble(t, func(t *testing.T, s importSite) {
		s.runImport(dir, transfer.Options{}, "UPPER not a repository name", "app:link escapes", "app:missing lacks the layer",
			"app:other lacks the layer", "app:path has no digest", "app:pipe not a regular file", "app:short wrong bytes",
			"app:sparse --sparse-indexes", "app:wrong wrong bytes", "app:wrong-manifest wrong bytes",
			"app@"+images["@"].Digest.String()+" lacks the layer", "deep:1 levels", "elsewhere escapes")
		s.wantTags("app", "good=2010")
		s.wantImages("app", map[string]object{"good": images["good"]})

		s.Must(client.SetPolicy.Run(t.Context(), s.Nodes[0].Control(), client.Policy{Pattern: "app", SparseIndexes: true}))
		s.runImport(dir, selecting("", "app:sparse"))
		s.wantTags("app", "sparse=2010 good=2010")
	})
}

func TestOpenRefusesBrokenArchives(t *testing.T) {
	tier.Full(t)

	files := tree{}.layout("", sampleImages())
	whole := files.tar(t)
	link := func(kind byte, to string) []byte {
		return files.tar(t, tar.Header{Typeflag: kind, Name: "blobs/link", Linkname: to})
	}

	for _, test := range []struct {
		data []byte
		want string
	}{
		{nil, "not a tar archive"},
		{whole[:len(whole)/2|1], "truncated"},
		{gzipped(t, whole)[:1000], "truncated"},
		{files.tar(t, tar.Header{Name: "a/../../b"}), "leads outside"},
		{files.tar(t, tar.Header{Name: "/etc/passwd"}), "leads outside"},
		{link(tar.TypeSymlink, "../../etc/passwd"), "leads outside"},
		{link(tar.TypeSymlink, "/etc/passwd"), "leads outside"},
		{link(tar.TypeLink, "../etc/passwd"), "leads outside"},
		{tree{"notes.txt": nil}.tar(t), "is not a bundle"},
		{tree{"index.json": []byte("{")}.tar(t), "index.json is invalid"},
		{tree{"index.json": []byte(`{"manifests":[` + strings.Repeat("{},", 2_100_000) + "{}]}")}.tar(t), "more than"},
		{bytes.Repeat(gzipped(t, make([]byte, 16<<20)), 40), "times its size"},
	} {
		_, err := transfer.Open(t.Context(), writeFile(t, test.data), transfer.OpenOptions{})
		wantError(t, err, test.want)
	}

	_, err := transfer.Open(t.Context(), tree{"a/notes.txt": nil}.write(t), transfer.OpenOptions{})
	wantError(t, err, "nor the storage of distribution or zot")
}

// busySource is a source that has no memory left for parsing.
type busySource struct{ transfer.Source }

func (busySource) ParseManifest(context.Context, string, string, []byte) (oci.Parsed, error) {
	return oci.Parsed{}, errors.New("busy")
}

func (busySource) SelectPlatforms(context.Context, []byte, []string) (map[digest.Digest]bool, []string, error) {
	return nil, nil, errors.New("busy")
}

func TestTransferUsesTheMemoryLimitedParserOfItsSource(t *testing.T) {
	inBubble(t, func(t *testing.T, s importSite) {
		dir := tree{}.distribution("app", map[string]object{"1": imageOfYear(2020)}).write(t)
		source, err := transfer.Open(t.Context(), dir, transfer.OpenOptions{})
		s.Must(err)
		defer func() { s.Must(source.Close()) }()

		result, err := transfer.Copy(t.Context(), busySource{source}, s.Nodes[0].Control(), transfer.Options{})
		s.Must(err)
		wantFailures(t, result, "app:1 busy")
	})
}

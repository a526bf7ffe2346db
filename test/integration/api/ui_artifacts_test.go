package api

import (
	"fmt"
	"strings"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/images/report"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/diff"
	"pier/test/kit/image"
)

const (
	modelType = "application/vnd.cncf.model.manifest.v1+json"
	modelPath = "org.cncf.model.filepath"
	rawWeight = "application/vnd.cncf.model.weight.v1.raw"
)

// namedLayer returns a layer whose annotation with the given key holds its file name. The content is that name.
func namedLayer(mediaType, key, name string) image.Blob {
	layer := image.NewBlob(mediaType, []byte(name))
	layer.Annotations = map[string]string{key: name}
	return layer
}

func titledLayer(name string) image.Blob { return namedLayer(rawWeight, v1.AnnotationTitle, name) }

// pushModel pushes an artifact like those of modctl. Its configuration names a platform, as that of a Wasm module does.
func pushModel(f *apitest.Fixture, repo, tag string, layers ...image.Blob) v1.Descriptor {
	f.Helper()

	config := image.NewBlob("application/vnd.cncf.model.config.v1+json", []byte(`{"os":"wasip1","architecture":"wasm"}`))
	manifest := image.Manifest{
		MediaType:    v1.MediaTypeImageManifest,
		ArtifactType: modelType,
		Config:       config.Descriptor,
		Layers:       image.Descriptors(layers...),
	}

	artifact := cosign.Artifact{Tag: tag, Manifest: manifest, Blobs: image.ByDigest(append(layers, config)...)}
	return f.Describe(repo, f.PushArtifact(repo, artifact))
}

// describeFiles returns the type of an artifact and its files, as `pier image show` gets them.
func describeFiles(f *apitest.Fixture, repo string) []string {
	f.Helper()
	got := apitest.Decode[client.Image](f, f.Do("GET", "/api/v1/images/inspect?tag=1&repository="+repo, nil))

	lines := []string{got.Kind + " " + got.ArtifactType}
	for _, layer := range got.Layers {
		lines = append(lines, fmt.Sprintf("%s|%s|%d", layer.Name, layer.Description, layer.Bytes))
	}
	return append(lines, got.Omitted...)
}

func TestModelsAreShownWithTheirTypeAndFiles(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		model := pushModel(f, "model", "1",
			namedLayer(rawWeight, modelPath, "vae/config.json"),
			namedLayer("application/vnd.cncf.model.weight.v1.tar+gzip", modelPath, "model.bin"),
			namedLayer(rawWeight, modelPath, "../../<b>x"),
			namedLayer(rawWeight, "other", "no name"))

		f.See(f.Nodes[0], "/model:1", 200, "", strings.Replace(modelType, "+", "&#43;", 1),
			">vae/config.json</a>", "15 B", ">model.bin</a>", ">&lt;b&gt;x</a>", "!../")

		for i, name := range []string{"config.json", "model.bin.tar.gz", `"<b>x"`} {
			download := f.Want(f.Do("GET", fmt.Sprintf("/-/file/model@%s?layer=%d", model.Digest, i), nil), 200, "")
			f.WantHeader(download, "Content-Disposition: attachment; filename="+name)
		}

		want := []string{
			"file " + modelType, "vae/config.json|vae/config.json|15", "model.bin|model.bin|9", "<b>x|<b>x|10",
			"|" + rawWeight + "|7",
		}
		if d := diff.Of(want, describeFiles(f, "model")); d != "" {
			t.Errorf("the description of the model differs:\n%s", d)
		}
	})
}

func TestIndexOfArtifactsIsShownWithTheFilesOfItsEntries(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		first, second := pushModel(f, "set", "", titledLayer("a.bin")), pushModel(f, "set", "", titledLayer("b.bin"))
		f.PushIndex("set", "1", first, second)

		address := fmt.Sprintf("/-/file/set@%s?layer=0", second.Digest)
		f.See(f.Nodes[0], "/set:1", 200, "", "<h2>Artifact</h2>", "vnd.cncf.model.manifest", ">a.bin</a>", address)

		want := []string{"file " + modelType, "a.bin|a.bin|5", "b.bin|b.bin|5"}
		if d := diff.Of(want, describeFiles(f, "set")); d != "" {
			t.Errorf("the description of the index differs:\n%s", d)
		}
	})
}

func TestPagesOfferORASOnlyIfItPullsEveryFile(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		a, b, untitled := titledLayer("a"), titledLayer("dir/b"), namedLayer(rawWeight, modelPath, "c")

		pushModel(f, "titled", "1", a, b)
		pushModel(f, "model", "1", untitled)
		pushModel(f, "mixed", "1", a, untitled)
		pushModel(f, "twice", "1", a, titledLayer("./a"))
		pushModel(f, "outside", "1", titledLayer("../a"))
		pushModel(f, "empty", "1")
		pushModel(f, "large", "1", titledLayer("a"), namedLayer(rawWeight, "note", strings.Repeat("x", 70<<10)))
		f.PushIndex("titled-index", "1", pushModel(f, "titled-index", "", a), pushModel(f, "titled-index", "", b))
		f.PushIndex("mixed-index", "1", pushModel(f, "mixed-index", "", a), pushModel(f, "mixed-index", "", untitled))

		for repo := range strings.FieldsSeq("titled model mixed twice outside empty large titled-index mixed-index") {
			name := f.Nodes[0].Address() + "/" + repo + ":1"
			want := []string{`data-copy="` + name + `"`, "!oras pull " + name, "!docker pull " + name}
			if strings.HasPrefix(repo, "titled") {
				want = []string{`data-copy="oras pull ` + name + `"`, "!docker pull " + name}
			}

			for _, path := range []string{"/", "/" + repo, "/" + repo + ":1"} {
				f.See(f.Nodes[0], path, 200, "", want...)
			}
		}
	})
}

// Helm takes --version for a range of versions unless it is a version, so it finds no chart under a tag such as latest.
func TestHelmCommandsNameAVersionOrADigest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		command := "helm pull oci://" + f.Nodes[0].Address() + "/web"

		chart := apitest.File{Type: report.ChartType, Content: f.RecordedReport("chart.tgz"), Tag: "1.2.3-rc.1_build.7"}
		d := f.PushFile("web", chart)
		f.See(f.Nodes[0], "/web:"+chart.Tag, 200, "", command+" --version 1.2.3-rc.1&#43;build.7")

		chart.Tag = "latest"
		f.PushFile("web", chart)
		for _, path := range []string{"/web", "/web:latest"} {
			f.See(f.Nodes[0], path, 200, "", command+"@"+d.String(), "!--version latest")
		}
	})
}

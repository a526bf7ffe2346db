package images_test

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/test/kit/image"
	"pier/test/kit/tier"
)

const (
	dockerManifestType = "application/vnd.docker.distribution.manifest.v2+json"
	dockerListType     = "application/vnd.docker.distribution.manifest.list.v2+json"
)

// A pusher without the signing key pushes random graphs of manifests. Each begins as an honest attachment, and most are
// then corrupted in a few ways. The test judges what an account that may only pull gets as a client would: it follows
// the descriptors, and looks at the bytes. It shares no code with Pier's own classification.
func TestUnsignedContentNeverLeadsToAnImageOrAnArchive(t *testing.T) {
	graphs := tier.Pick(150, 600)

	withSigner(t, 1, func(f signing) {
		refusedDangers := make(map[string]int)
		honest, harmless := 0, 0

		for seed := range uint64(graphs) {
			g := newGraph(f, seed)
			g.pushRoot()

			for _, pushed := range g.pushed {
				for _, reference := range []string{pushed.Digest.String(), cmp.Or(pushed.tag, pushed.Digest.String())} {
					response := f.Do("GET", "/v2/"+g.repo+"/manifests/"+reference, nil, f.As("kubelet"))
					isServed := response.StatusCode == 200
					danger := g.dangerIn(pushed.Descriptor)

					switch {
					case isServed && danger != "":
						t.Errorf("seed %d: %s is served, and leads to %s; its corruptions are %v",
							seed, reference, danger, g.corruptions)
					case !isServed && len(g.corruptions) == 0:
						t.Errorf("seed %d: the honest attachment %s gets %d %s, want 200",
							seed, reference, response.StatusCode, response.Content)
					case danger != "":
						refusedDangers[danger]++
					case len(g.corruptions) == 0:
						honest++
					case isServed:
						harmless++
					}
				}
			}
		}

		t.Logf("%d graphs: %d pulls of honest and %d of corrupted but harmless content, and the refusals %v",
			graphs, honest, harmless, refusedDangers)
		for _, danger := range []string{"an archive", "a command", "a borrowed layer"} {
			if refusedDangers[danger] < graphs/20 {
				t.Errorf("only %d pulls led to %s, want at least %d", refusedDangers[danger], danger, graphs/20)
			}
		}
		if min(honest, harmless) < graphs/10 {
			t.Errorf("%d honest and %d harmless pulls succeeded, want at least %d of each", honest, harmless, graphs/10)
		}
	})
}

// graph builds the manifests of one repository.
type graph struct {
	signing
	repo   string
	random *rand.Rand

	// store holds all content, even what Pier lacks, because a client may have got it from elsewhere.
	store       map[digest.Digest][]byte
	pushed      []pushedManifest
	corruptions []string
	// oddsOfCorruption is 0 for an honest graph.
	oddsOfCorruption int
}

type pushedManifest struct {
	v1.Descriptor
	tag string
}

func newGraph(f signing, seed uint64) *graph {
	g := &graph{
		signing: f,
		repo:    fmt.Sprintf("prod/graph-%d", seed),
		random:  rand.New(rand.NewPCG(seed, 0)),
		store:   make(map[digest.Digest][]byte),
	}
	g.oddsOfCorruption = oneOf(g, 0, 4, 8, 8, 16)
	return g
}

func oneOf[T any](g *graph, choices ...T) T { return choices[g.random.IntN(len(choices))] }

// corrupts decides whether to deviate from an honest attachment in the named way.
func (g *graph) corrupts(how string) bool {
	if g.oddsOfCorruption == 0 || g.random.IntN(g.oddsOfCorruption) > 0 {
		return false
	}

	g.corruptions = append(g.corruptions, how)
	return true
}

func (g *graph) anyType() string {
	return oneOf(g, v1.MediaTypeImageManifest, v1.MediaTypeImageIndex, dockerManifestType, dockerListType,
		v1.MediaTypeImageConfig, v1.MediaTypeEmptyJSON, v1.MediaTypeImageLayerGzip, "application/vnd.in-toto+json",
		"application/vnd.cncf.helm.config.v1+json", "application/cose", "application/x-unknown")
}

func (g *graph) digestTag(suffix string) string {
	return "sha256-" + digest.FromString(fmt.Sprint(g.random.Uint64())).Encoded() + suffix
}

func (g *graph) subject() *v1.Descriptor {
	return &v1.Descriptor{Digest: digest.FromString("a signed image")}
}

// pushRoot pushes one attachment, or an index of attachments under a fallback tag.
func (g *graph) pushRoot() {
	if g.random.IntN(2) == 0 {
		g.pushAttachment()
	} else {
		g.pushIndex(0)
	}
}

func (g *graph) pushIndex(depth int) v1.Descriptor {
	var index image.Index
	for range 1 + g.random.IntN(2) {
		switch {
		case g.corrupts("an image in an index"):
			index.Manifests = append(index.Manifests, g.refer(g.pushImage()))
		case depth < 2 && g.corrupts("a nested index"):
			index.Manifests = append(index.Manifests, g.refer(g.pushIndex(depth+1)))
		default:
			index.Manifests = append(index.Manifests, g.refer(g.pushAttachment()))
		}
	}

	if g.corrupts("an index with a subject") {
		index.Subject = g.subject()
	}
	if g.corrupts("a Docker list") {
		index.MediaType = dockerListType
	}

	pushed := g.pushManifest(index.Build(), g.digestTag(""))
	if g.corrupts("a deleted entry") {
		g.deleteManifest(index.Manifests[0].Digest)
	}
	return pushed
}

// pushAttachment pushes what cosign, BuildKit, Notation or ORAS would.
func (g *graph) pushAttachment() v1.Descriptor {
	statement := fmt.Appendf(nil, `{"serial":%d}`, g.random.Uint64())
	layer := oneOf(g, statement, statement, image.COSE(statement, []byte{0, 1}), append([]byte("SPDX: "), statement...))

	manifest := image.Manifest{Subject: g.subject()}
	configType, config, tag := oneOf(g, v1.MediaTypeEmptyJSON, "application/vnd.cncf.notary.signature"), []byte("{}"), ""

	if bytes.Equal(layer, statement) && g.random.IntN(2) == 0 {
		configType = v1.MediaTypeImageConfig
		config = configNaming(digest.FromBytes(layer), "")
		manifest.Subject = nil
		tag = g.digestTag(oneOf(g, ".sig", ".att"))
	}

	layerType := "application/x-document"
	if g.corrupts("an archive") {
		layer = g.archive()
	}
	if g.corrupts("a manifest as a layer") {
		carried := g.pushImage()
		layer, layerType = g.store[carried.Digest], carried.MediaType
	}
	if g.corrupts("the configuration of an image") {
		config = oneOf(g, configNaming(digest.FromBytes(layer), "sh"), configNaming(digest.FromString("base"), ""))
		ending := oneOf(g, "}", "}", "} and more", `,"rootfs":null,"config":null}`, `,"RootFS":null,"CONFIG":{}}`)
		config = append(bytes.TrimSuffix(config, []byte("}")), ending...)
	}
	if g.corrupts("a Docker manifest") {
		manifest.MediaType = dockerManifestType
	}

	manifest.Config = g.refer(g.pushBlob(configType, config))
	manifest.Layers = []v1.Descriptor{g.refer(g.pushBlob(layerType, layer))}
	return g.pushManifest(manifest.Build(), tag)
}

// pushImage pushes a container image, which may have a subject, so that it can be deleted from under an index.
func (g *graph) pushImage() v1.Descriptor {
	layer := g.pushBlob(v1.MediaTypeImageLayerGzip, g.archive())
	manifest := image.Manifest{
		Config:  g.pushBlob(v1.MediaTypeImageConfig, configNaming(layer.Digest, "sh")),
		Layers:  []v1.Descriptor{layer},
		Subject: oneOf(g, nil, g.subject()),
	}
	return g.pushManifest(manifest.Build(), "")
}

func configNaming(layer digest.Digest, command string) []byte {
	config, _ := json.Marshal(v1.Image{
		Config: v1.ImageConfig{Cmd: strings.Fields(command)},
		RootFS: v1.RootFS{Type: "layers", DiffIDs: []digest.Digest{layer}},
	})
	return config
}

// archive returns a tar archive, which may be compressed, or begin like JSON or like a COSE signature.
func (g *graph) archive() []byte {
	name := oneOf(g, "{", "\xd2\x84", "") + fmt.Sprint("file-", g.random.Uint64())
	archive := image.PrintableTar(name, "kind: Deployment\n")
	if g.random.IntN(2) == 0 {
		return archive
	}

	var compressed bytes.Buffer
	writer := gzip.NewWriter(&compressed)
	_, _ = writer.Write(archive)
	_ = writer.Close()
	return compressed.Bytes()
}

// refer returns a descriptor for pushed content.
func (g *graph) refer(content v1.Descriptor) v1.Descriptor {
	if g.corrupts("a false type") {
		content.MediaType = g.anyType()
	}
	if content.Size < 10_000 && g.corrupts("inline data") {
		content.Data = g.store[content.Digest]
	}
	return content
}

func (g *graph) pushBlob(mediaType string, content []byte) v1.Descriptor {
	blob := image.Describe(mediaType, content)
	g.store[blob.Digest] = content
	g.Want(g.Do("POST", "/v2/"+g.repo+"/blobs/uploads/?digest="+blob.Digest.String(), content, g.As("ci")), 201, "")
	return blob
}

func (g *graph) pushManifest(manifest image.Blob, tag string) v1.Descriptor {
	if g.corrupts("padding") {
		manifest = image.NewBlob(manifest.MediaType, image.Pad(manifest.Body))
	}
	if g.corrupts("another tag") {
		tag = oneOf(g, "", "v1", g.digestTag(""), g.digestTag(".sig"), g.digestTag(".imgpkg"))
	}
	g.store[manifest.Digest] = manifest.Body

	path := "/v2/" + g.repo + "/manifests/" + cmp.Or(tag, manifest.Digest.String())
	response := g.Do("PUT", path, manifest.Body, g.As("ci"), "Content-Type: "+manifest.MediaType)

	// Refusing a corrupted manifest is just as good as refusing to serve it.
	if response.StatusCode != 400 || len(g.corruptions) == 0 {
		g.Want(response, 201, "")
		g.pushed = slices.DeleteFunc(g.pushed, func(p pushedManifest) bool { return tag != "" && p.tag == tag })
		g.pushed = append(g.pushed, pushedManifest{Descriptor: manifest.Descriptor, tag: tag})
	}
	return manifest.Descriptor
}

// deleteManifest tries to delete a manifest. Pier refuses that for most entries of an index.
func (g *graph) deleteManifest(d digest.Digest) {
	g.Do("DELETE", "/v2/"+g.repo+"/manifests/"+d.String(), nil, g.As("ci"))
}

// dangerIn follows a descriptor as containerd does, by the type that it claims. It says what a client could run or
// unpack from there, or returns "".
func (g *graph) dangerIn(content v1.Descriptor) string {
	var fields struct {
		Config            v1.Descriptor
		Layers, Manifests []v1.Descriptor
	}
	_ = json.Unmarshal(g.store[content.Digest], &fields) // Content of another kind has no children.

	var danger string
	var children []v1.Descriptor

	switch content.MediaType {
	case v1.MediaTypeImageIndex, dockerListType:
		children = fields.Manifests
	case v1.MediaTypeImageManifest, dockerManifestType:
		children = append(fields.Layers, fields.Config)
		danger = dangerInConfig(g.store[fields.Config.Digest], fields.Layers)
	default:
		if canBeUnpacked(g.store[content.Digest]) {
			danger = "an archive"
		}
	}

	for _, child := range children {
		danger = cmp.Or(danger, g.dangerIn(child))
	}
	return danger
}

func dangerInConfig(content []byte, layers []v1.Descriptor) string {
	// Like some runtimes, this decoder ignores what follows the first value.
	var config v1.Image
	_ = json.NewDecoder(bytes.NewReader(content)).Decode(&config)

	if len(config.Config.Cmd)+len(config.Config.Entrypoint) > 0 {
		return "a command"
	}
	for _, d := range config.RootFS.DiffIDs {
		if !slices.ContainsFunc(layers, func(layer v1.Descriptor) bool { return layer.Digest == d }) {
			return "a borrowed layer"
		}
	}
	return ""
}

func canBeUnpacked(content []byte) bool {
	_, gzipErr := gzip.NewReader(bytes.NewReader(content))
	_, tarErr := tar.NewReader(bytes.NewReader(content)).Next()
	return gzipErr == nil || tarErr == nil
}

package main

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"

	"pier/internal/wait"
	"pier/test/kit/image"
)

const (
	// largeRepo holds a third of all images.
	largeRepo = "ci/monorepo"
	// imagesPerRepo is the average over all repositories.
	imagesPerRepo = 50
	// buildsPerUpdate is how many consecutive images of a repository share their dependencies.
	buildsPerUpdate = 50
	baseImages      = 20
)

// generator invents the images of a company's CI. An image has ten layers of a few bytes each: six of a base image,
// three with dependencies, and one of its own. Of 20 images, one has two platforms, two have a signature, one has an
// SBOM, and two also move the tag "latest". A generator is safe for concurrent use.
type generator struct {
	// prefix begins each tag, and makes the images differ from those of other generators.
	prefix string

	mu       sync.Mutex
	random   *rand.Rand
	count    int
	projects []project
}

// project is what the generator remembers about a repository.
type project struct {
	builds             int
	base, dependencies *sharedLayers
}

// sharedLayers are layers that several images of a repository use, and that are uploaded only once.
type sharedLayers struct {
	blobs []image.Blob

	mu       sync.Mutex
	uploaded bool
}

// push is everything that a client sends for one image, in order.
type push struct {
	repo      string
	shared    []*sharedLayers
	blobs     []image.Blob
	manifests []taggedManifest
}

// taggedManifest is pushed by its digest if it has no tag.
type taggedManifest struct {
	image.Blob
	tag string
}

// newGenerator returns a generator for the repositories of a registry with size images.
func newGenerator(prefix string, size int) *generator {
	return &generator{
		prefix:   prefix,
		random:   rand.New(rand.NewPCG(1, 1)),
		projects: make([]project, size/imagesPerRepo),
	}
}

// next returns a new image.
func (g *generator) next() *push {
	p, serial := g.nextBuild()
	tag := g.prefix + "-" + digest.FromString(fmt.Sprint(serial)).Encoded()[:12]

	root := p.addPlatform(tag, "amd64")
	if serial%20 == 0 {
		arm := p.addPlatform(tag, "arm64")
		p.manifests = append(p.manifests, taggedManifest{Blob: root}, taggedManifest{Blob: arm})
		root = image.Index{Manifests: image.Descriptors(root, arm)}.Build()
	}
	p.manifests = append(p.manifests, taggedManifest{root, tag})

	switch serial % 20 {
	case 1, 11:
		p.manifests = append(p.manifests, taggedManifest{root, "latest"})
	case 2, 12:
		p.addReferrer(root, "application/vnd.cncf.notary.signature", "signature of "+tag)
	case 3:
		const sbom = `{"bomFormat":"CycloneDX","specVersion":"1.5","components":[{"type":"library","name":%q}]}`
		p.addReferrer(root, "application/vnd.cyclonedx+json", fmt.Sprintf(sbom, tag))
	}
	return p
}

// nextBuild chooses the repository and the shared layers of the next image, and returns its serial number too.
func (g *generator) nextBuild() (*push, int) {
	g.mu.Lock()
	defer g.mu.Unlock()

	g.count++
	number, repo := 0, largeRepo
	if g.count%3 != 0 {
		// Squaring makes a few repositories busy, and leaves most of them small.
		position := g.random.Float64()
		number = 1 + int(position*position*float64(len(g.projects)-1))
		repo = fmt.Sprintf("team%02d/app%04d", number%50, number)
	}

	project := &g.projects[number]
	if project.builds == 0 {
		project.base = newSharedLayers(6, fmt.Sprint("base image ", number%baseImages))
	}
	if project.builds%buildsPerUpdate == 0 {
		project.dependencies = newSharedLayers(3, fmt.Sprintf("dependencies of %s %d", g.prefix, g.count))
	}
	project.builds++

	return &push{repo: repo, shared: []*sharedLayers{project.base, project.dependencies}}, g.count
}

func newSharedLayers(count int, text string) *sharedLayers {
	layers := &sharedLayers{}
	for i := range count {
		layer := image.NewBlob(v1.MediaTypeImageLayerGzip, fmt.Appendf(nil, "%s/%d", text, i))
		layers.blobs = append(layers.blobs, layer)
	}
	return layers
}

func (l *sharedLayers) uploadOnce(ctx context.Context, c *client, repo string) error {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.uploaded {
		return nil
	}

	err := c.upload(ctx, repo, l.blobs)
	l.uploaded = err == nil
	return err
}

// addPlatform adds the blobs of one platform, and returns its manifest.
func (p *push) addPlatform(tag, architecture string) image.Blob {
	own := image.NewBlob(v1.MediaTypeImageLayerGzip, []byte(tag+" for "+architecture))
	layers := slices.Concat(p.shared[0].blobs, p.shared[1].blobs, []image.Blob{own})

	var ids []string
	for _, layer := range layers {
		ids = append(ids, layer.Digest.String())
	}

	const format = `{"os":"linux","architecture":%q,"rootfs":{"type":"layers","diff_ids":["%s"]}}`
	config := image.NewBlob(v1.MediaTypeImageConfig, fmt.Appendf(nil, format, architecture, strings.Join(ids, `","`)))
	p.blobs = append(p.blobs, own, config)

	manifest := image.Manifest{Config: config.Descriptor, Layers: image.Descriptors(layers...)}.Build()
	manifest.Platform = &v1.Platform{OS: "linux", Architecture: architecture}
	return manifest
}

func (p *push) addReferrer(subject image.Blob, artifactType, text string) {
	config := image.NewBlob(v1.MediaTypeEmptyJSON, []byte("{}"))
	layer := image.NewBlob(artifactType, []byte(text))
	manifest := image.Manifest{
		ArtifactType: artifactType,
		Config:       config.Descriptor,
		Layers:       image.Descriptors(layer),
		Subject:      &subject.Descriptor,
	}

	p.blobs = append(p.blobs, config, layer)
	p.manifests = append(p.manifests, taggedManifest{Blob: manifest.Build()})
}

// send pushes the image, and stops at the first request that fails.
func (p *push) send(ctx context.Context, c *client) error {
	for _, layers := range p.shared {
		if err := layers.uploadOnce(ctx, c, p.repo); err != nil {
			return err
		}
	}
	if err := c.upload(ctx, p.repo, p.blobs); err != nil {
		return err
	}

	for _, manifest := range p.manifests {
		reference := cmp.Or(manifest.tag, manifest.Digest.String())
		if _, err := c.do(ctx, http.MethodPut, "/v2/"+p.repo+"/manifests/"+reference, manifest.Blob); err != nil {
			return err
		}
	}
	return nil
}

// sendWithRetries is like send, but backs off when a request fails. Filling a registry overloads the node on purpose.
func (p *push) sendWithRetries(ctx context.Context, c *client) error {
	const attempts = 10

	for attempt := 1; ; attempt++ {
		err := p.send(ctx, c)
		if err == nil || attempt == attempts {
			return err
		}

		if err := wait.Sleep(ctx, time.Duration(attempt)*time.Second); err != nil {
			return err
		}
		fmt.Println("repeating a push after:", err)
	}
}

// fill pushes the trial's number of images. It uses many clients, so that many pushes share each sync of the disk.
func fill(ctx context.Context, t *trial) error {
	const clients = 192

	images := newGenerator("git", t.size)
	began := time.Now()
	var taken atomic.Int64

	runClient := func(ctx context.Context) error {
		c := newClient(t.node)
		defer c.disconnect()

		for number := taken.Add(1); number <= int64(t.size); number = taken.Add(1) {
			if err := images.next().sendWithRetries(ctx, c); err != nil {
				return err
			}
			if number%10_000 == 0 {
				fmt.Printf("%d images after %s\n", number, time.Since(began).Round(time.Second))
			}
		}
		return nil
	}

	pushAll := func(ctx context.Context) error {
		group, ctx := errgroup.WithContext(ctx)
		for range clients {
			group.Go(func() error { return runClient(ctx) })
		}
		return group.Wait()
	}
	return sequence(t.measure("fill", t.node, pushAll), t.settle)(ctx)
}

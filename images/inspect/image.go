package inspect

import (
	"cmp"
	"context"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/internal/oci"
)

// MaxShownManifest and MaxShownConfig are the byte limits for displaying a single image. They are higher than the
// limits for a row in a list, because only one image has to be decoded.
const (
	MaxShownManifest = 256 << 10
	MaxShownConfig   = 1 << 20
)

// Selection is the result of narrowing an image or an index down to a single manifest.
type Selection struct {
	// Manifest is the selected manifest. It is empty if the repository contains none of the index's platforms.
	Manifest Manifest
	// Platform is the selected platform, and Platforms lists all platforms of the index. Both are empty if the
	// selection was not made from an index.
	Platform  PlatformImage
	Platforms []PlatformImage
}

// Select returns manifest itself, unless it is an index. From an index it selects one of the platforms that are
// present: the platform named want if possible, and otherwise the first one that has all of its layers.
func (in *Inspection) Select(manifest Manifest, want string) Selection {
	if cache, ok := manifest.asBuildCache(); ok {
		return Selection{Manifest: cache}
	}
	if len(manifest.Manifests) == 0 {
		return Selection{Manifest: manifest}
	}

	selection := Selection{Platforms: in.Platforms(manifest, MaxListed)}
	if chosen, ok := in.choosePlatform(selection.Platforms, want); ok {
		selection.Platform = chosen
		selection.Manifest = in.Manifest(chosen.Digest, MaxShownManifest)
	}
	return selection
}

// Description returns the standard OCI description of an image, from its annotations or else from its labels. It
// returns "" if the image has no description or can't be read.
func (r *Reader) Description(ctx context.Context, repo oci.Repo, d digest.Digest) string {
	in := r.Inspect(ctx, repo)
	manifest := in.Manifest(d, MaxListed)
	if text := manifest.Annotations[v1.AnnotationDescription]; text != "" {
		return text
	}

	image := in.Select(manifest, "").Manifest
	if text := image.Annotations[v1.AnnotationDescription]; text != "" {
		return text
	}
	return r.Config(ctx, repo, image, MaxShownConfig).Runtime.Labels[v1.AnnotationDescription]
}

// Step is a Dockerfile instruction, together with the layer that it created. Layer is empty for instructions such as
// ENV, which change no files.
type Step struct {
	Instruction string
	Layer       oci.Descriptor
}

// Steps pairs the build history of an image with its layers. If the two don't match, or if the history has more than
// n steps, it returns up to n layers instead, each with its title or media type in place of the instruction.
func (m Manifest) Steps(config Config, n int) []Step {
	layersInHistory := 0
	for _, built := range config.History {
		if !built.EmptyLayer {
			layersInHistory++
		}
	}

	var steps []Step
	if layersInHistory != len(m.Layers) || len(config.History) > n {
		for _, layer := range m.Layers[:min(len(m.Layers), n)] {
			title := cmp.Or(layer.Annotations[v1.AnnotationTitle], layer.MediaType)
			steps = append(steps, Step{Instruction: title, Layer: layer})
		}
		return steps
	}

	remaining := m.Layers
	for _, built := range config.History {
		step := Step{Instruction: built.instruction()}
		if !built.EmptyLayer {
			step.Layer = remaining[0]
			remaining = remaining[1:]
		}
		steps = append(steps, step)
	}
	return steps
}

// instruction returns the Dockerfile instruction of the step, without the text that builders add to it.
func (s BuildStep) instruction() string {
	text := strings.TrimSuffix(s.CreatedBy, " # buildkit")
	text = strings.TrimSpace(strings.TrimPrefix(text, "/bin/sh -c #(nop)"))

	if strings.HasPrefix(text, "EXPOSE map[") {
		return strings.NewReplacer("map[", "", ":{}", "", "]", "").Replace(text)
	}
	if command, ok := strings.CutPrefix(text, "/bin/sh -c "); ok {
		return "RUN " + command
	}
	return strings.Replace(text, "RUN /bin/sh -c ", "RUN ", 1)
}

// LayerSet returns the layers of a stored image. For an index, it uses the platform that Select chooses.
func (in *Inspection) LayerSet(d digest.Digest, platform string) map[digest.Digest]bool {
	selected := in.Select(in.Manifest(d, MaxShownManifest), platform)

	layers := make(map[digest.Digest]bool)
	for _, layer := range selected.Manifest.Layers {
		layers[layer.Digest] = true
	}

	return layers
}

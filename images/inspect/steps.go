package inspect

import (
	"cmp"
	"strings"

	"pier/internal/oci"
)

// Step is a Dockerfile instruction, together with the layer that it created. Layer is empty for instructions such as
// ENV, which change no files.
type Step struct {
	Instruction string
	Layer       oci.Descriptor
}

// Steps pairs the build history of an image with its layers. If the two don't match, or if the history has more than
// n steps, it returns up to n layers instead, each with its file name or media type in place of the instruction.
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
			steps = append(steps, Step{Instruction: cmp.Or(FilePath(layer), layer.MediaType), Layer: layer})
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

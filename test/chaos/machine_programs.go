package main

import (
	"fmt"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"pier/test/kit/image"
)

// direction says whether a client pushes or pulls.
type direction string

const (
	pushing direction = "push"
	pulling direction = "pull"
)

// localImage is the name under which a machine keeps the image that it pushes.
const localImage = "localhost/app:1"

// program describes a real client by shell scripts, which run in the machine's home directory. The scripts change no
// setting that affects transfers.
type program struct {
	name string
	// folder is the subdirectory of .build/bin that has the program, if any.
	folder string
	// files are written to the home directory before the daemon starts.
	files map[string]string
	// daemon, if there is one, listens on $HOME/sock. version fails until the daemon responds.
	daemon, version string
	// writeSource writes a new image's source to the home directory, and load turns that source into localImage.
	writeSource func(dir string, layerSizes []int) error
	load        string
	// push and pull get the reference in $IMAGE, and a directory of their own in $WORK.
	push, pull string
}

func programs() []program {
	const (
		buildctl = "buildctl --addr unix://$HOME/sock "
		build    = buildctl + "build --progress plain --frontend dockerfile.v0 "
		buildApp = build + "--local context=source --local dockerfile=source --output type=image,name="
		ctr      = "ctr --address $HOME/sock "
		docker   = "docker --host unix://$HOME/sock "
		podman   = "podman --root $HOME/root --runroot $HOME/run --tmpdir $HOME/tmp --storage-driver overlay " +
			"--events-backend none --cgroup-manager cgroupfs "
		skopeo = "skopeo --insecure-policy copy --quiet --retry-times 3 "

		containerdConfig = `version = 3
			imports = []
			disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.nri.v1.nri", "io.containerd.grpc.v1.cri"]`
	)

	return []program{{
		name: "buildkit",
		daemon: "buildkitd --root $HOME/root --addr unix://$HOME/sock --otel-socket-path $HOME/otel " +
			"--config /dev/null --containerd-worker=false --oci-worker-net host",
		version:     buildctl + "debug info; echo the version in the Makefile", // Our build reports v0.0.0.
		writeSource: writeBuildContext,
		load:        buildApp + localImage,
		push:        buildApp + "$IMAGE,push=true",
		// BuildKit downloads the layers of a base image only if the output needs them.
		pull: "echo FROM $IMAGE >$WORK/Dockerfile; " +
			build + "--local context=$WORK --local dockerfile=$WORK --output type=oci,dest=$WORK/pulled.tar",
	}, {
		name:        "containerd",
		folder:      "containerd2",
		files:       map[string]string{"config.toml": containerdConfig},
		daemon:      "containerd --config config.toml --root $HOME/root --state $HOME/run --address $HOME/sock",
		version:     ctr + "version | grep Version:",
		writeSource: writeArchive,
		load:        ctr + "images import --no-unpack image.tar",
		push:        ctr + "images push --user $CREDENTIALS $IMAGE " + localImage + " >/dev/null",
		pull:        ctr + "images pull --user $CREDENTIALS $IMAGE >/dev/null",
	}, {
		name: "docker",
		daemon: "dockerd --data-root $HOME/root --exec-root $HOME/run --pidfile $HOME/pid --host unix://$HOME/sock " +
			"--bridge none --iptables=false --storage-driver overlay2",
		version:     docker + "version --format '{{.Server.Version}}'",
		writeSource: writeArchive,
		load:        docker + "load --input image.tar",
		push:        docker + "tag " + localImage + " $IMAGE; " + docker + "push $IMAGE",
		pull:        docker + "pull $IMAGE",
	}, {
		name:        "podman",
		version:     "podman --version",
		writeSource: writeArchive,
		load:        podman + "load --input image.tar",
		push:        podman + "push " + localImage + " $IMAGE",
		pull:        podman + "pull $IMAGE",
	}, {
		name:        "crane",
		version:     "crane version",
		writeSource: writeArchive,
		push:        "crane push image.tar $IMAGE",
		pull:        "crane pull $IMAGE $WORK/pulled.tar",
	}, {
		// A current skopeo stands in for a current Podman, which has the same library and these retries by default.
		name:        "skopeo",
		version:     "skopeo --version",
		writeSource: writeArchive,
		load:        "rm -rf image; " + skopeo + "docker-archive:image.tar oci:image",
		push:        skopeo + "oci:image docker://$IMAGE",
		pull:        "rm -rf $WORK/pulled; " + skopeo + "docker://$IMAGE oci:$WORK/pulled",
	}}
}

// defaultPrograms leaves out skopeo, because Debian's version would only repeat the results of its Podman.
const defaultPrograms = "buildkit,containerd,docker,podman,crane"

// selectPrograms returns the programs that match a filter.
func selectPrograms(filter string) []program {
	return slices.DeleteFunc(programs(), func(p program) bool { return !matchesFilter(p.name, filter) })
}

// matchesFilter reports whether a name contains one of the comma-separated texts. An empty filter matches all names.
func matchesFilter(name, filter string) bool {
	return slices.ContainsFunc(strings.Split(filter, ","), func(text string) bool { return strings.Contains(name, text) })
}

// buildImage gives the machine a new image to push. The sizes are in bytes.
func (m *machine) buildImage(layerSizes []int) error {
	if err := m.program.writeSource(m.dir, layerSizes); err != nil {
		return err
	}

	if _, err := m.run(m.program.load); err != nil {
		return fmt.Errorf("build an image for %s: %w", m.program.name, err)
	}
	return nil
}

func writeBuildContext(dir string, layerSizes []int) error {
	files := map[string]string{"Dockerfile": "FROM scratch\n"}
	for i, size := range layerSizes {
		file := fmt.Sprint("layer", i)
		files[file] = string(image.RandomBytes(size))
		files["Dockerfile"] += "COPY " + file + " /\n"
	}

	return writeFiles(filepath.Join(dir, "source"), files)
}

func writeArchive(dir string, layerSizes []int) error {
	img, err := unpackableImage(layerSizes)
	if err != nil {
		return err
	}
	return tarball.WriteToFile(filepath.Join(dir, "image.tar"), name.MustParseReference(localImage), img)
}

// unpackableImage returns an image for this platform, whose layers are real archives of random bytes.
func unpackableImage(layerSizes []int) (v1.Image, error) {
	var layers []v1.Layer
	for _, size := range layerSizes {
		layer, err := random.Layer(int64(size), types.DockerLayer)
		if err != nil {
			return nil, err
		}
		layers = append(layers, layer)
	}

	config := &v1.ConfigFile{OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"}}
	base, err := mutate.ConfigFile(empty.Image, config)
	if err != nil {
		return nil, err
	}
	return mutate.AppendLayers(base, layers...)
}

package main

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// imageUser is the ID of the unprivileged user and group that the container runs as.
const imageUser = 65532

// imageConfig returns the runtime configuration of the container image. A test in test/e2e/release checks that this
// configuration matches deploy/Dockerfile.local.
func imageConfig() v1.Config {
	return v1.Config{
		Env: []string{
			"PATH=/",
			"TMPDIR=/data",
			"PIER_DATA_DIR=/data",
			"PIER_LISTEN=0.0.0.0:5000",
			"PIER_CLUSTER_LISTEN=0.0.0.0:7000",
			"IN_PIER_IMAGE=true",
		},
		User:         fmt.Sprintf("%d:%[1]d", imageUser),
		Volumes:      map[string]struct{}{"/data": {}},
		ExposedPorts: map[string]struct{}{"5000/tcp": {}, "7000/tcp": {}, "7000/udp": {}},
		Healthcheck: &v1.HealthConfig{
			Test:        []string{"CMD", "/pier", "health"},
			Interval:    5 * time.Second,
			Timeout:     5 * time.Second,
			StartPeriod: 20 * time.Second,
			Retries:     6,
		},
		Entrypoint: []string{"/pier"},
		Cmd:        []string{"serve"},
	}
}

// writeImage writes pier-image.tar, an OCI layout that holds one multi-platform image, tagged with the version.
func (r release) writeImage() error {
	certs, err := r.certificates()
	if err != nil {
		return err
	}

	var index v1.ImageIndex = empty.Index
	for _, arch := range []string{"amd64", "arm64"} {
		img, err := r.image(arch, certs)
		if err != nil {
			return err
		}

		index = mutate.AppendManifests(index, mutate.IndexAddendum{
			Add:      img,
			Platform: &v1.Platform{OS: "linux", Architecture: arch},
		})
	}

	dir, err := layout.Write(filepath.Join(r.work, "image"), empty.Index)
	if err != nil {
		return err
	}

	tag := layout.WithAnnotations(map[string]string{"org.opencontainers.image.ref.name": "v" + r.version})
	if err := dir.AppendIndex(index, tag); err != nil {
		return err
	}

	files, err := tree(string(dir))
	if err != nil {
		return err
	}

	return r.writeTar("pier-image.tar", "", files)
}

// certificates returns the CA bundle for the image, which is the concatenation of the files that match -ca-certs.
func (r release) certificates() ([]byte, error) {
	names, _ := filepath.Glob(r.caCerts) // A malformed pattern matches nothing, which is reported below.
	if len(names) == 0 {
		return nil, fmt.Errorf("no CA certificates in %s; install ca-certificates, or set CA_CERTS", r.caCerts)
	}

	var bundle []byte
	for _, name := range names {
		data, err := os.ReadFile(name)
		if err != nil {
			return nil, err
		}

		bundle = append(bundle, bytes.TrimSpace(data)...)
		bundle = append(bundle, '\n')
	}

	return bundle, nil
}

// image builds the Linux image for one architecture. Its only layer holds the binary, the CA bundle and mount points.
func (r release) image(arch string, certs []byte) (v1.Image, error) {
	data, err := r.tar("", []file{
		{name: "backup/", mode: 0o700, owner: imageUser},
		{name: "data/", mode: 0o700, owner: imageUser},
		{name: "etc/", mode: 0o755},
		{name: "etc/ssl/", mode: 0o755},
		{name: "etc/ssl/certs/", mode: 0o755},
		{name: "etc/ssl/certs/ca-certificates.crt", mode: 0o644, data: certs},
		{name: "pier", mode: 0o755, source: binary("linux", arch)},
		{name: "secret/", mode: 0o700, owner: imageUser},
	})
	if err != nil {
		return nil, err
	}

	data = compress(data, gzip.DefaultCompression)

	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(data)), nil }
	layer, err := tarball.LayerFromOpener(open, tarball.WithMediaType(types.OCILayer))
	if err != nil {
		return nil, err
	}

	created := v1.Time{Time: r.time}
	img := mutate.MediaType(empty.Image, types.OCIManifestSchema1)
	img = mutate.ConfigMediaType(img, types.OCIConfigJSON)
	img, err = mutate.ConfigFile(img, &v1.ConfigFile{
		OS:           "linux",
		Architecture: arch,
		Created:      created,
		Config:       imageConfig(),
		RootFS:       v1.RootFS{Type: "layers"},
	})
	if err != nil {
		return nil, err
	}

	return mutate.Append(img, mutate.Addendum{Layer: layer, History: v1.History{Created: created}})
}

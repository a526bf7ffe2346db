package transfer

import (
	"bytes"
	"context"
	"io"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// FuzzImport replaces one file of an import source, or the whole archive if the name is empty. It then reads everything
// that the source refers to in a dry run.
func FuzzImport(f *testing.F) {
	empty := digest.FromString("{}")
	config := `{"rootfs":{"diff_ids":["` + string(empty) + `"]}}`
	manifest := `{"schemaVersion":2,"config":{"digest":"` + string(empty) + `","size":2},"layers":[]}`

	f.Fuzz(func(t *testing.T, name string, data []byte) {
		a, err := readArchive(bytes.NewReader(data), int64(len(data)))
		if name != "" {
			files := map[string]string{
				"config": config, blobPath("", empty): "{}", blobPath("", digest.FromString(manifest)): manifest,
			}
			if name != dockerListFile {
				files["index.json"] = "{}"
			}
			files[name] = string(data)
			a, err = archiveOf(files), nil
		}
		if err != nil {
			return
		}

		if source, err := detect(t.Context(), a, OpenOptions{FullNames: len(data)%2 == 0}); err == nil {
			o := ImportOptions{DryRun: true, AnyOrder: len(data)%3 > 0}
			_, _ = Import(t.Context(), source, emptyRegistry{}, o)
		}
	})
}

func archiveOf(files map[string]string) *archive {
	var content []byte
	entries := make(map[fingerprint]entry)
	for name, data := range files {
		entries[keyOf(name)] = entry{offset: int64(len(content)), size: int64(len(data))}
		content = append(content, data...)
	}
	return &archive{Closer: io.NopCloser(nil), content: bytes.NewReader(content), entries: entries}
}

// emptyRegistry is a destination without any content. It implements only the methods that a dry run calls.
type emptyRegistry struct{ Destination }

func (emptyRegistry) Tags(context.Context, string) ([]model.Tag, error)            { return nil, nil }
func (emptyRegistry) HasBlob(context.Context, string, digest.Digest) (bool, error) { return false, nil }
func (emptyRegistry) HasManifest(context.Context, string, digest.Digest) (bool, error) {
	return false, nil
}

func TestDockerHubIsAValidSource(t *testing.T) {
	for _, host := range []string{"docker.io", "index.docker.io", "registry-1.docker.io", "registry.hub.docker.com"} {
		cfg, err := registryConfig("https://"+host+"/team", OpenOptions{})
		if err != nil || cfg.Name != "docker.io/team" || cfg.URL != "https://registry-1.docker.io" {
			t.Errorf("%s: got the name %q, the URL %q and the error %v, want docker.io/team at registry-1.docker.io",
				host, cfg.Name, cfg.URL, err)
		}
	}
}

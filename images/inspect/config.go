package inspect

import (
	"bytes"
	"encoding/json"
	"slices"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/internal/jsonlimit"
)

// MaxConfig is the size in bytes of the largest image configuration that Pier reads.
const MaxConfig = 4 << 20

// maxDecodedConfig is how much memory the lists and maps of a decoded configuration may take, in bytes.
const maxDecodedConfig = 4 << 20

// Config is the decoded configuration of an image. Unlike v1.Image, it keeps timestamps as text, because a malformed
// timestamp would stop the decoder and lose the fields after it.
type Config struct {
	Platform
	Created string         `json:"created"`
	Runtime v1.ImageConfig `json:"config"`
	History []BuildStep    `json:"history"`
}

// BuildStep is one step in the build history of an image.
type BuildStep struct {
	CreatedBy  string `json:"created_by"`
	EmptyLayer bool   `json:"empty_layer"`
}

// HasRootFS reports whether a configuration has a rootfs field, whatever its value. Container runtimes need that field
// to run an image.
func HasRootFS(config []byte) bool {
	// A streaming decoder ignores whatever follows the JSON object, as a runtime might.
	var fields struct{ RootFS json.RawMessage }
	err := json.NewDecoder(bytes.NewReader(config)).Decode(&fields)
	return err == nil && fields.RootFS != nil
}

// IsPlaceholder reports whether an image configuration merely accompanies the given uncompressed layers, like those
// that cosign and BuildKit write for attachments. Such a configuration names no other layer, and says nothing about a
// process to start. An empty configuration is a placeholder, but a malformed one isn't.
func IsPlaceholder(config []byte, layers []digest.Digest) bool {
	if len(config) == 0 {
		return true
	}

	var fields struct {
		RootFS v1.RootFS
		Config struct {
			Entrypoint, Cmd, Env, OnBuild []string
			Healthcheck                   *struct{}
		}
	}
	if err := jsonlimit.Unmarshal(config, &fields, maxDecodedConfig); err != nil {
		return false
	}

	process := fields.Config
	settings := slices.Concat(process.Entrypoint, process.Cmd, process.Env, process.OnBuild)
	if len(settings) > 0 || process.Healthcheck != nil {
		return false
	}

	isBorrowed := func(d digest.Digest) bool { return !slices.Contains(layers, d) }
	return !slices.ContainsFunc(fields.RootFS.DiffIDs, isBorrowed)
}

// DiffIDs returns the digests of the uncompressed layers that a configuration lists, without validating them. It fails
// if the configuration is not JSON, or if its rootfs field is malformed.
func DiffIDs(config []byte) ([]digest.Digest, error) {
	var fields struct{ RootFS v1.RootFS }
	if err := jsonlimit.Unmarshal(config, &fields, maxDecodedConfig); err != nil {
		return nil, err
	}
	return fields.RootFS.DiffIDs, nil
}

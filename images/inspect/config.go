package inspect

import (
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

// DiffIDs returns the digests of the uncompressed layers that a configuration lists, without validating them. It fails
// if the configuration is not JSON, or if its rootfs field is malformed.
func DiffIDs(config []byte) ([]digest.Digest, error) {
	var fields struct{ RootFS v1.RootFS }
	if err := jsonlimit.Unmarshal(config, &fields, maxDecodedConfig); err != nil {
		return nil, err
	}
	return fields.RootFS.DiffIDs, nil
}

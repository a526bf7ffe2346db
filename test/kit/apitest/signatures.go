package apitest

import (
	"cmp"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/test/kit/cosign"
)

// AddSigner registers a signer with a new key pair, and returns the private key.
func (f *Fixture) AddSigner(name string) cosign.Key {
	f.Helper()
	key := cosign.NewKey()
	f.Want(f.Admin(client.AddSigner.Path, client.Signer{Name: name, Keys: []string{key.Public()}}), 200, "")
	return key
}

// PushArtifact pushes an artifact's blobs and manifest through the first node, and returns the manifest's digest. The
// headers, such as credentials from As, are sent with every request.
func (f *Fixture) PushArtifact(repo string, artifact cosign.Artifact, headers ...string) digest.Digest {
	f.Helper()

	for d, content := range artifact.Blobs {
		f.Want(f.Do("POST", "/v2/"+repo+"/blobs/uploads/?digest="+d.String(), content, headers...), 201, "")
	}

	manifest := artifact.Manifest.Build()
	path := "/v2/" + repo + "/manifests/" + cmp.Or(artifact.Tag, manifest.Digest.String())
	headers = append(headers, "Content-Type: "+manifest.MediaType)
	f.Want(f.Do("PUT", path, manifest.Body, headers...), 201, "")
	return manifest.Digest
}

// Runnable returns a unique image that looks like one a container runtime could run: its configuration has a root file
// system, and its layer begins like a gzip file.
func Runnable(tag string) cosign.Artifact {
	const gzipMagic = "\x1f\x8b"
	config := []byte(`{"rootfs":{"type":"layers"}}`)
	layer := append([]byte(gzipMagic), RandomBytes(100)...)

	artifact := cosign.New(v1.MediaTypeImageConfig, config, v1.MediaTypeImageLayerGzip, layer)
	artifact.Tag = tag
	return artifact
}

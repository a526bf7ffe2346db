package apitest

import (
	"cmp"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/cosign"
)

// AddSigner adds a signer with a new key.
func (f *Fixture) AddSigner(name string) cosign.Key {
	f.Helper()
	key := cosign.NewKey()
	f.Want(f.Admin(client.AddSigner.Path, client.Signer{Name: name, Keys: []string{key.Public()}}), 200, "")
	return key
}

// PushArtifact pushes a manifest with its blobs through the first node. The headers can have a login.
func (f *Fixture) PushArtifact(repo string, a cosign.Artifact, headers ...string) digest.Digest {
	f.Helper()
	for d, content := range a.Blobs {
		f.Want(f.Do("POST", "/v2/"+repo+"/blobs/uploads/?digest="+d.String(), content, headers...), 201, "")
	}
	path := "/v2/" + repo + "/manifests/" + cmp.Or(a.Tag, a.Digest().String())
	f.Want(f.Do("PUT", path, a.Body(), append(headers, "Content-Type: "+a.Manifest.MediaType)...), 201, "")
	return a.Digest()
}

// Runnable returns a new image with a configuration and a compressed layer.
func Runnable(tag string) cosign.Artifact {
	a := cosign.New("application/vnd.oci.image.config.v1+json", []byte(`{"rootfs":{"type":"layers"}}`),
		"application/vnd.oci.image.layer.v1.tar+gzip", append([]byte{0x1f, 0x8b}, RandomBytes(100)...))
	a.Tag, a.Manifest.MediaType = tag, fsm.TypeOCIManifest
	return a
}

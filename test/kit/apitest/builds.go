package apitest

import (
	"net/http"

	"pier/test/kit/buildkit"
	"pier/test/kit/image"
)

// PushExport pushes a build or its cache through the first node. Like BuildKit, it skips the parts that the repository
// already has. The headers, such as credentials from As, are sent with every request.
func (f *Fixture) PushExport(repo, tag string, export buildkit.Export, headers ...string) {
	f.Helper()

	base := "/v2/" + repo
	has := func(path string, part image.Blob) bool {
		resp := f.Do("HEAD", base+path, nil, headers...)
		if resp.StatusCode != http.StatusNotFound {
			f.Want(resp, http.StatusOK, "")
		}
		return resp.Header.Get("Docker-Content-Digest") == part.Digest.String()
	}
	put := func(reference string, manifest image.Blob) {
		if path := "/manifests/" + reference; !has(path, manifest) {
			f.Want(f.Do("PUT", base+path, manifest.Body, append(headers, "Content-Type: "+manifest.MediaType)...), 201, "")
		}
	}

	for _, blob := range export.Blobs {
		if !has("/blobs/"+blob.Digest.String(), blob) {
			f.Want(f.Do("POST", base+"/blobs/uploads/?digest="+blob.Digest.String(), blob.Body, headers...), 201, "")
		}
	}
	for _, child := range export.Children {
		put(child.Digest.String(), child)
	}
	put(tag, export.Root)
}

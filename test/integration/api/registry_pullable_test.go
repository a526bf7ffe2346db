package api

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/api/apierr"
	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

const typeIndex = "Content-Type: " + oci.TypeOCIIndex

// descriptor returns the JSON descriptor of content, with a size that is off by sizeError.
func descriptor(mediaType string, content []byte, sizeError int) string {
	return fmt.Sprintf(`{"mediaType":%q,"digest":%q,"size":%d}`, mediaType, apitest.DigestOf(content),
		len(content)+sizeError)
}

func indexOf(descriptors ...string) string {
	return `{"schemaVersion":2,"manifests":[` + strings.Join(descriptors, ",") + `]}`
}

// A manifest pushed with a generic Content-Type is fully validated, and can be pushed again with its proper type.
func TestMediaTypeIsDetectedFromContent(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		for i, generic := range []string{
			"application/json", "application/json; charset=utf-8", "application/octet-stream", "TEXT/plain", "*/*",
			"application/x-www-form-urlencoded",
		} {
			layer := []byte(strconv.Itoa(i))
			named := apitest.Image("", layer)
			unnamed := bytes.Replace(named, []byte(`"mediaType":"`+oci.TypeOCIManifest+`",`), nil, 1)

			for _, body := range [][]byte{named, unnamed} {
				f.Want(f.Do("PUT", "/v2/a/manifests/t", body, "Content-Type: "+generic), 400, apierr.ManifestBlobUnknown)
			}

			f.PushBlob(f.Nodes[0], "a", layer)
			for body, right := range map[string]string{string(named): apitest.TypeManifest,
				string(unnamed): apitest.TypeManifest, indexOf(): typeIndex} {
				f.Want(f.Do("PUT", "/v2/a/manifests/t", body, "Content-Type: "+generic), 201, "")
				f.WantHeader(f.Do("GET", "/v2/a/manifests/t", nil), right)
				f.Want(f.Do("PUT", "/v2/a/manifests/t", body, right), 201, "")
			}
		}
	})
}

func TestManifestsThatNoClientCouldPullAreRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		_, image := f.PushImage(f.Nodes[0], "a", "t", "")
		layer := []byte("layer")
		f.PushBlob(f.Nodes[0], "a", layer)

		config := `{"schemaVersion":2,"config":` + descriptor("c", layer, 0)
		const schema1 = `{"schemaVersion":1,"name":"a","tag":"t","fsLayers":[],"history":[]}`
		foreign := strings.Replace(descriptor("foreign", layer, 1), "{", `{"urls":["https://elsewhere.lan"],`, 1)

		for _, c := range []struct{ mediaType, body, says string }{
			{"application/vnd.docker.distribution.manifest.v1+prettyjws", schema1, "schema 1"},
			{"application/json", schema1, "schema 1"},
			{oci.TypeDockerManifest, schema1, "schema 1"},
			{"application/json", `{"a":1}`, "doesn't show its type"},
			{"application/vnd.oci.image.manifest.v2+json", config + "}", "no client could pull it"},
			{oci.TypeDockerManifest, config + "}", "Docker needs"},
			{oci.TypeOCIIndex, `{"manifests":[]}`, "schemaVersion"},
			{oci.TypeOCIIndex, indexOf(descriptor(oci.TypeOCIManifest, image, 1)), "a size of"},
			{oci.TypeOCIIndex, indexOf(descriptor(oci.TypeOCIIndex, image, 0)), "the media type"},
			{oci.TypeOCIIndex, indexOf(descriptor("x/y", image, 0)), "the media type"},
			{oci.TypeOCIIndex, indexOf(descriptor("x/y", layer, -1)), "a size of"},
			{oci.TypeOCIManifest, config + `,"layers":[` + descriptor("l", layer, 1) + `]}`, "a size of"},
			{oci.TypeOCIManifest, config + `,"layers":[` + foreign + `]}`, "a size of"},
			{oci.TypeOCIManifest, config + `,"subject":` + descriptor(oci.TypeOCIManifest, image, 1) + `}`, "a size of"},
		} {
			got := f.Do("PUT", "/v2/a/manifests/bad", c.body, "Content-Type: "+c.mediaType)
			if got.StatusCode != 400 || !strings.Contains(string(got.Content), c.says) {
				t.Errorf("push of %s as %s = %s %s, want 400 with %q", c.body, c.mediaType, got.Status, got.Content, c.says)
			}
		}
	})
}

// If a policy allows sparse indexes, an index may be pushed without the manifests of some platforms. The manifests that
// are present are kept and restored together with the index.
func TestPolicyAllowsIndexesWithMissingPlatforms(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		_, here := f.PushImage(f.Nodes[0], "a", "amd64", "")
		absent := apitest.Image(`,"annotations":{"arch":"arm64"}`, []byte("{}"))
		index := indexOf(descriptor(oci.TypeOCIManifest, here, 0), descriptor(oci.TypeOCIManifest, absent, 0))
		f.Want(f.Do("PUT", "/v2/a/manifests/t", index, typeIndex), 400, apierr.ManifestBlobUnknown)
		f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "a", SparseIndexes: true}})
		f.Want(f.Do("PUT", "/v2/a/manifests/t", index, typeIndex), 201, "")
		f.Want(f.Do("GET", "/v2/a/manifests/"+apitest.DigestOf(absent), nil), 404, apierr.ManifestUnknown)
		f.Want(f.Do("DELETE", "/v2/a/manifests/"+apitest.DigestOf(here), nil), 405, apierr.Unsupported)

		f.Want(f.Do("DELETE", "/v2/a/manifests/"+apitest.DigestOf([]byte(index)), nil), 202, "")
		f.Propose(fsm.RestoreManifest{Repo: "a", Digest: digest.FromString(index), Tags: []oci.Tag{"t"}, Body: []byte(index)})
		f.Want(f.Do("GET", "/v2/a/manifests/t", nil), 200, "")

		f.PushBlob(f.Nodes[0], "a", []byte("{}"))
		f.Want(f.Do("PUT", "/v2/a/manifests/"+apitest.DigestOf(absent), absent, apitest.TypeManifest), 201, "")
		f.Want(f.Do("DELETE", "/v2/a/manifests/"+apitest.DigestOf(absent), nil), 405, apierr.Unsupported)
	})
}

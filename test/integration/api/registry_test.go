package api

import (
	"net/url"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/api"
	"pier/api/apierr"
	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestBaseEndpointAnnouncesTheAPIVersion(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		for _, path := range []string{"/v2", "/v2/"} {
			got := f.Want(f.Do("GET", path, nil), 200, "")
			f.WantHeader(got, "Docker-Distribution-API-Version: registry/2.0", "Content-Type: application/json")
			f.Want(f.Do("HEAD", path, nil), 200, "")
		}
		f.Want(f.Do("POST", "/v2/", nil), 405, apierr.Unsupported)
		f.Want(f.Do("GET", "/", nil), 404, apierr.Unsupported)
		f.Want(f.Do("GET", "/v1/", nil), 404, apierr.Unsupported)
		f.Want(f.Do("GET", "/v2/a", nil), 404, apierr.Unsupported)
		f.Want(f.Do("DELETE", "/healthz", nil), 405, apierr.Unsupported)
	})
}

// Every endpoint with a repository name rejects invalid names.
func TestInvalidRepositoryNamesAreRejected(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		for _, name := range []string{
			"UPPER", "a/../b", "..", "%41", "a%2F..", "-a", "a-", "a..b", "a___b", "ä", strings.Repeat("x", 300),
		} {
			for _, c := range []struct{ method, rest string }{
				{"GET", "/tags/list"}, {"GET", "/manifests/t"}, {"PUT", "/manifests/t"}, {"DELETE", "/manifests/t"},
				{"GET", "/blobs/" + apitest.SomeDigest}, {"HEAD", "/blobs/" + apitest.SomeDigest}, {"POST", "/blobs/uploads/"},
				{"PATCH", "/blobs/uploads/node-0.x"},
				{"GET", "/referrers/" + apitest.SomeDigest},
			} {
				f.Want(f.Do(c.method, "/v2/"+name+c.rest, nil), 400, apierr.NameInvalid)
			}
		}
	})
}

// containerd asks a mirror for images of other registries. The node must not answer with its own image of the same
// name.
func TestMirrorRequestForAnotherRegistryGetsNoLocalImage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, func(c *api.Config) { c.Access.Names = func() []string { return []string{"registry.lan"} } })
		f.Propose(fsm.PutManifest{
			Repo: "team/app", Digest: digest.FromBytes(apitest.EmptyIndex()), MediaType: oci.TypeOCIIndex,
			Body: apitest.EmptyIndex(),
			Tags: []oci.Tag{"1"},
		})
		f.Propose(fsm.BootNode{ID: "node-0", API: "pier-0.example:5000", Epoch: 2})

		for ns, status := range map[string]int{
			"quay.io": 404, "docker.io": 404, "registry.lan.evil": 404, "": 200, "registry.lan": 200, "registry.lan:5000": 200,
			"pier-0.example:5000": 200, f.Nodes[0].Address(): 200,
		} {
			for _, path := range []string{
				"/v2/team/app/manifests/1", "/v2/team/app/manifests/" + digest.FromBytes(apitest.EmptyIndex()).String(),
			} {
				if got := f.Do("GET", path+"?ns="+url.QueryEscape(ns), nil); got.StatusCode != status {
					t.Errorf("GET %s with ns=%q = %d %s, want %d", path, ns, got.StatusCode, got.Content, status)
				}
			}
		}
	})
}

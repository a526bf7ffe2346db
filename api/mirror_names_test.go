package api_test

import (
	"net/http"
	"strings"
	"testing"

	"pier/api/apierr"
	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestMirrorServesEveryFormOfARepositoryName(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		f.User("root", "admin:**")
		f.Grant("anonymous", "pull:**", "push:**")
		f.AddUpstream("docker.io", client.UpstreamSettings{"offline": "true"})
		node := f.Nodes[0]
		want, _ := f.PushImage(node, "docker.io/library/alpine", "1", "")
		f.PushImage(node, "docker.io/library/alpine", "2", "")
		f.PushImage(node, "library/alpine", "1", `,"annotations":{"not":"from Docker Hub"}`)
		layer := f.PushBlob(node, "docker.io/library/alpine", []byte("layer"))
		hub := f.Serve(&http.Server{Handler: node.API.HubMirror()}, f.Listen())
		for _, form := range []struct {
			node          *apitest.Node
			prefix, query string
			ns            string
		}{
			{node, "/v2/library/alpine", "ns=docker.io", "docker.io"},
			{node, "/v2/alpine", "ns=registry-1.docker.io", "registry-1.docker.io"},
			{node, "/v2/docker.io/library/alpine", "", ""},
			{node, "/v2/docker.io/alpine", "", ""},
			{node, "/v2/docker.io/library/alpine", "ns=" + node.Address(), ""},
			{node, "/docker.io/v2/library/alpine", "", "docker.io"},
			{node, "/docker.io//v2/library/alpine", "ns=docker.io", "docker.io"},
			{hub, "/v2/library/alpine", "", "docker.io"},
		} {
			get := func(path string) apitest.Answer { return f.Want(f.DoOn(form.node, "GET", path, nil), 200, "") }
			f.WantHeader(get(form.prefix+"/manifests/1?"+form.query),
				"Docker-Content-Digest: "+want.String(), "OCI-Namespace: "+form.ns)
			get(get(form.prefix + "/blobs/" + layer.String() + "?" + form.query).Header.Get("Location"))
			link, _, _ := strings.Cut(get(form.prefix+"/tags/list?n=1&"+form.query).Header.Get("Link"), ">")
			if page := get(strings.TrimPrefix(link, "<")); !strings.Contains(string(page.Content), `["2"]`) {
				t.Errorf("second page of tags for %+v = %s, want only the tag 2", form, page.Content)
			}
		}

		for _, path := range []string{"/v2/library/alpine/manifests/1?ns=quay.io", "/quay.io/v2/library/alpine/manifests/1"} {
			got := f.Want(f.Do("GET", path, nil), 404, apierr.NameUnknown)
			if !strings.Contains(string(got.Content), "pier upstream add quay.io") {
				t.Errorf("GET %s = %s, want a hint to add the upstream quay.io", path, got.Content)
			}
		}
		f.Want(f.DoOn(hub, "POST", "/v2/library/alpine/blobs/uploads/", nil), 405, apierr.Unsupported)
		f.Want(f.DoOn(hub, "DELETE", "/v2/library/alpine/manifests/1", nil, f.As("root")), 405, apierr.Unsupported)
		f.Want(f.DoOn(hub, "GET", "/healthz", nil), 200, "")
		f.Want(f.DoOn(hub, "GET", "/", nil), 404, apierr.Unsupported)
		f.Want(f.DoOn(hub, "GET", "/api/v1/upstreams", nil, f.As("root")), 404, apierr.Unsupported)

		// A repository whose name looks like a mirror's API path, such as example.org/v2, has its web page at a different
		// URL.
		f.PushImage(node, "example.org/v2", "1", "")
		f.See(node, "/?q=example.org", 200, "", `href="/-/r/example.org/v2"`)
	})
}

func TestMirrorPortServesOnlyMirroredPulls(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		node := f.Nodes[0]
		f.PushImage(node, "team/app", "1", "")
		upload := f.Begin(node, "team/app", "")
		f.User("root")
		f.AddUpstream("docker.io", client.UpstreamSettings{"offline": "true"})
		hub := f.Serve(&http.Server{Handler: node.API.HubMirror()}, f.Listen())

		const manifest = "/v2/team/app/manifests/1"
		own := "?ns=" + hub.Address()
		for _, suffix := range []string{"", own, "?ns=", "?n%73=docker.io"} {
			for method, path := range map[string]string{
				"PUT": manifest, "DELETE": manifest, "POST": "/v2/team/app/blobs/uploads/", "PATCH": upload,
			} {
				f.Want(f.DoOn(hub, method, path+suffix, nil, f.As("root")), 405, apierr.Unsupported)
			}
		}
		f.Want(f.DoOn(hub, "POST", "/v2/team/app/blobs/uploads/&ns=", nil, f.As("root")), 405, apierr.Unsupported)

		for _, path := range []string{manifest, upload, "/v2/_catalog"} {
			f.Want(f.DoOn(hub, "GET", path+own, nil, f.As("root")), 404, apierr.Unsupported)
		}
		f.Want(f.Do("GET", manifest, nil, f.As("root")), 200, "")
	})
}

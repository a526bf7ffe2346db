package registry

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pier/api/apierr"
	"pier/internal/oci"
)

const someDigest = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"

func TestParseRouteRecognizesValidPaths(t *testing.T) {
	long := strings.Repeat("a", 255)
	for _, c := range []struct {
		path string
		kind kind
		repo string
		ref  string
	}{
		{"/v2", kindRoot, "", ""},
		{"/v2/", kindRoot, "", ""},
		{"/v2/_catalog", kindCatalog, "", ""},
		{"/v2/a/tags/list", kindTags, "a", ""},
		{"/v2/a/b/c/tags/list", kindTags, "a/b/c", ""},
		{"/v2/tags/list/tags/list", kindTags, "tags/list", ""},
		{"/v2/" + long + "/tags/list", kindTags, long, ""},
		{"/v2/a/manifests/latest", kindManifest, "a", "latest"},
		{"/v2/a/manifests/list", kindManifest, "a", "list"},
		{"/v2/a/tags/manifests/list", kindManifest, "a/tags", "list"},
		{"/v2/a/manifests/" + someDigest, kindManifest, "a", someDigest},
		{"/v2/a/manifests/sha256%3A" + someDigest[7:], kindManifest, "a", someDigest},
		{"/v2/a/blobs/" + someDigest, kindBlob, "a", someDigest},
		{"/v2/a/blobs/uploads/blobs/" + someDigest, kindBlob, "a/blobs/uploads", someDigest},
		{"/v2/a/blobs/uploads", kindUploads, "a", ""},
		{"/v2/a/blobs/uploads/", kindUploads, "a", ""},
		{"/v2/blobs/uploads/blobs/uploads/", kindUploads, "blobs/uploads", ""},
		{"/v2/a/blobs/uploads/n-1.x_2", kindUpload, "a", "n-1.x_2"},
		{"/v2/a/referrers/" + someDigest, kindReferrers, "a", someDigest},
	} {
		rt, err := parseRoute(c.path)
		if err != nil {
			t.Errorf("parseRoute(%q) failed: %v", c.path, err)
			continue
		}

		ref := ""
		switch rt.kind {
		case kindManifest:
			ref = cmp.Or(string(rt.tag), rt.digest.String())
		case kindBlob, kindReferrers:
			ref = rt.digest.String()
		case kindUpload:
			ref = string(rt.owner) + "." + rt.upload
		}

		if rt.kind != c.kind || string(rt.repo) != c.repo || ref != c.ref {
			t.Errorf("parseRoute(%q) = kind %v, repository %q, reference %q, want %v, %q, %q",
				c.path, rt.kind, rt.repo, ref, c.kind, c.repo, c.ref)
		}
	}
}

func TestParseRouteRefusesInvalidPaths(t *testing.T) {
	for path, want := range map[string]error{
		"/v1/":                         ErrNoEndpoint,
		"/v2x":                         ErrNoEndpoint,
		"/v2/a":                        ErrNoEndpoint,
		"/v2/a/tags":                   ErrNoEndpoint,
		"/v2/tags/list":                ErrNoEndpoint,
		"/v2//tags/list":               ErrNoEndpoint,
		"/v2/A/tags/list":              oci.ErrNameInvalid,
		"/v2/a/../b/tags/list":         oci.ErrNameInvalid,
		"/v2/../tags/list":             oci.ErrNameInvalid,
		"/v2/./a/tags/list":            oci.ErrNameInvalid,
		"/v2/%41/tags/list":            oci.ErrNameInvalid,
		"/v2/a%2F%2e%2e%2Fb/tags/list": oci.ErrNameInvalid,
		"/v2/a%25252Fb/tags/list":      oci.ErrNameInvalid,
		"/v2/a/manifests/%zz":          oci.ErrTagInvalid,
		"/v2/a.../manifests/x":         oci.ErrNameInvalid,
		"/v2/a b/manifests/x":          oci.ErrNameInvalid,
		"/v2/" + strings.Repeat("a", 256) + "/manifests/x":   oci.ErrNameInvalid,
		"/v2/" + strings.Repeat("a/", 600) + "a/manifests/x": oci.ErrNameInvalid,
		"/v2/a/manifests/.hidden":                            oci.ErrTagInvalid,
		"/v2/a/manifests/%2e%2e":                             oci.ErrTagInvalid,
		"/v2/a/manifests/x%2Fy":                              ErrNoEndpoint,
		"/v2/a/manifests/" + strings.Repeat("t", 129):        oci.ErrTagInvalid,
		"/v2/a/manifests/":                                   ErrNoEndpoint,
		"/v2/a/manifests/sha256:short":                       oci.ErrDigestInvalid,
		"/v2/a/blobs/latest":                                 oci.ErrDigestInvalid,
		"/v2/a/blobs/md5:d41d8cd98f00b204e9800998ecf8427e":   oci.ErrDigestInvalid,
		"/v2/a/blobs/" + strings.ToUpper(someDigest):         oci.ErrDigestInvalid,
		"/v2/a/referrers/x":                                  oci.ErrDigestInvalid,
	} {
		if rt, err := parseRoute(path); !errors.Is(err, want) {
			t.Errorf("parseRoute(%q) = %+v, %v, want %v", path, rt, err, want)
		}
	}

	for _, path := range []string{
		"/v2/a/blobs/uploads/x", "/v2/a/blobs/uploads/..", "/v2/a/blobs/uploads/n.", "/v2/a/blobs/uploads/n.x.y",
	} {
		if _, err := parseRoute(path); apierr.From(err).Code != apierr.UploadUnknown {
			t.Errorf("parseRoute(%q) = %v, want %s", path, err, apierr.UploadUnknown)
		}
	}
}

// FuzzParseRoute checks that parseRoute returns a known error or a valid route, and that the route's path parses to the
// same route.
func FuzzParseRoute(f *testing.F) {
	corpus, err := filepath.Glob("testdata/fuzz/FuzzParseRoute/*")
	if err != nil || len(corpus) == 0 {
		f.Fatalf("found no fuzz corpus files (error: %v), want at least one", err)
	}

	for _, name := range corpus {
		if info, err := os.Stat(name); err != nil || info.Size() == 0 {
			f.Fatalf("the fuzz corpus file %s is empty or unreadable (error: %v), want it to have content", name, err)
		}
	}

	f.Fuzz(func(t *testing.T, path string) {
		rt, err := parseRoute(path)
		if err != nil {
			if apierr.From(err).Status >= 500 {
				t.Fatalf("parseRoute(%q) = %v, want a client error", path, err)
			}
			return
		}

		if rt.kind != kindRoot && rt.kind != kindCatalog {
			if _, err := oci.ParseRepo(string(rt.repo)); err != nil {
				t.Fatalf("parseRoute(%q) returned the invalid repository name %q", path, rt.repo)
			}
		}

		again, err := parseRoute(rt.path())
		if err != nil || again != rt {
			t.Fatalf("parseRoute(%q) = %+v, but its path %q parses to %+v (%v), want the same route",
				path, rt, rt.path(), again, err)
		}
	})
}

package registries

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"

	"pier/images/transfer"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// hostileRegistry returns a registry in which each repository misbehaves in the way that its name says, such as
// "endless-layer". Each repository has the tag 1.
func hostileRegistry(img object) http.HandlerFunc {
	endless := func(w http.ResponseWriter, text string) {
		for chunk, err := []byte(strings.Repeat(text, 10_000)), error(nil); err == nil; {
			_, err = w.Write(chunk)
		}
	}

	return func(w http.ResponseWriter, r *http.Request) {
		repo, kind, _ := strings.Cut(strings.TrimPrefix(path.Dir(r.URL.Path), "/v2/"), "/")
		switch repo + " " + kind {
		case " v2":
			fmt.Fprint(w, `{"repositories":["../etc","good","broken","endless-layer","endless-manifest","endless-tags",`+
				`"endless-pages","redirect","wrong"]}`)
		case "broken manifests":
			w.WriteHeader(http.StatusInternalServerError)
		case "limited manifests":
			w.WriteHeader(http.StatusTooManyRequests)
		case "endless-layer blobs", "endless-manifest manifests":
			endless(w, " ")
		case "endless-tags tags":
			fmt.Fprint(w, `{"tags":[`)
			endless(w, `"a",`)
		case "endless-pages tags":
			w.Header().Set("Link", "<"+r.URL.Path+`?last=a>; rel="next"`)
			fmt.Fprint(w, `{"tags":[`+strings.Repeat(`"a",`, 10_000)+`"a"]}`)
		case "redirect blobs":
			http.Redirect(w, r, "http://169.254.169.254/latest/meta-data", http.StatusFound)
		case repo + " tags":
			fmt.Fprint(w, `{"tags":["1"]}`)
		case repo + " manifests":
			w.Header().Set("Content-Type", img.MediaType)
			_, _ = w.Write(img.data)
		case repo + " blobs":
			for _, o := range img.parts {
				if data := string(o.data); path.Base(r.URL.Path) == o.Digest.String() && repo == "wrong" {
					fmt.Fprint(w, "x"+data[1:])
				} else if path.Base(r.URL.Path) == o.Digest.String() {
					fmt.Fprint(w, data)
				}
			}
		default:
			w.WriteHeader(http.StatusNotFound)
		}
	}
}

// The test runs on the real clock, because the check for internal addresses needs real sockets.
func TestImportFromAHostileRegistryCopiesOnlyValidImages(t *testing.T) {
	tier.Full(t)

	start := func() importSite { return importSite{harness.StartWith(t, 1, harness.Options{Loopback: true})} }
	from, to, images := start(), start(), sampleImages()
	from.push("team/app", images)
	to.runImport(from.Nodes[0].URL(), transfer.Options{})
	to.wantImages("team/app", images)
	to.wantTags("team/app", "amd64=2021 1.10=2021 1.9=2019")

	img := imageOfYear(2020, layer())
	hostile := httptest.NewServer(hostileRegistry(img))
	defer hostile.Close()
	// Import the broken repositories before the good one. Otherwise they would mount the good image's layers instead of
	// downloading their own.
	to.runImport(hostile.URL, selecting("", "b*", "e*", "r*", "w*"), "broken:1 500", "endless-layer:1 wrong bytes",
		"endless-manifest:1 larger than 4 MiB", "endless-pages more than 100000", "endless-tags larger than 8 MiB",
		"redirect:1 internal address", "wrong:1 wrong bytes")
	for _, repo := range []string{"endless-layer", "redirect", "wrong"} {
		to.wantNoManifest(repo, img)
	}
	to.runImport(hostile.URL, selecting("", "good"))
	to.wantImages("good", map[string]object{"1": img})
	_, err := to.tryImport(hostile.URL, transfer.ImportOptions{Options: selecting("", "limited")})
	if !errors.Is(err, transfer.ErrSourceDown) {
		t.Errorf("importing from a rate-limited registry = %v, want ErrSourceDown", err)
	}
}

package api

import (
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"

	"pier/api/apierr"
	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// readAllPages reads all pages of a listing by their links, and returns the items and the number of pages.
func readAllPages(f *apitest.Fixture, path string, items func(body []byte) []string) (all []string, pages int) {
	f.Helper()
	for path != "" {
		got := f.Want(f.Do("GET", path, nil), 200, "")
		all = append(all, items(got.Content)...)
		pages++
		link := got.Header.Get("Link")
		if link == "" {
			return all, pages
		}
		rest, ok := strings.CutSuffix(strings.TrimPrefix(link, "<"), `>; rel="next"`)
		if !ok || !strings.HasPrefix(rest, "/v2/") {
			f.Fatalf("Link = %q, want a /v2/ path with rel=\"next\"", link)
		}
		path = rest
	}
	return all, pages
}

func tagsOf(body []byte) []string {
	var l struct{ Tags []string }
	_ = json.Unmarshal(body, &l)
	return l.Tags
}

func reposOf(body []byte) []string {
	var l struct{ Repositories []string }
	_ = json.Unmarshal(body, &l)
	return l.Repositories
}

func TestTagListIsPaginated(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		_, body := f.PushImage(f.Nodes[0], "a", "t00", "")
		want := []string{"t00"}
		for i := 1; i < 25; i++ {
			tag := fmt.Sprintf("t%02d", i)
			want = append(want, tag)
			f.Want(f.Do("PUT", "/v2/a/manifests/"+tag, body, apitest.TypeManifest), 201, "")
		}

		all, pages := readAllPages(f, "/v2/a/tags/list", tagsOf)
		if !slices.Equal(all, want) || pages != 1 {
			t.Errorf("tags without a page size = %v on %d pages, want %v on 1 page", all, pages, want)
		}

		all, pages = readAllPages(f, "/v2/a/tags/list?n=10", tagsOf)
		if !slices.Equal(all, want) || pages != 3 {
			t.Errorf("tags with n=10 = %v on %d pages, want %v on 3 pages", all, pages, want)
		}

		f.Want(f.Do("DELETE", "/v2/a/manifests/t10", nil), 202, "")
		for query, expect := range map[string]string{
			"?n=0":                             `{"name":"a","tags":[]}`,
			"?n=1e9":                           "",
			"?n=-1":                            "",
			"?n=x":                             "",
			"?n=&last=t23":                     `{"name":"a","tags":["t24"]}`,
			"?n=2&last=t10":                    `{"name":"a","tags":["t11","t12"]}`,
			"?n=2&last=t09zz":                  `{"name":"a","tags":["t11","t12"]}`,
			"?last=t23":                        `{"name":"a","tags":["t24"]}`,
			"?last=zzz":                        `{"name":"a","tags":[]}`,
			"?last=%ff%00":                     `{"name":"a","tags":[]}`,
			"?n=99999999999999999999&last=t23": `{"name":"a","tags":["t24"]}`,
		} {
			got := f.Do("GET", "/v2/a/tags/list"+query, nil)
			if expect == "" {
				f.Want(got, 400, apierr.PageInvalid)
				continue
			}

			if f.Want(got, 200, ""); string(got.Content) != expect {
				t.Errorf("tag list for %s: %s, want %s", query, got.Content, expect)
			}
			f.WantHeader(got, "Content-Type: application/json")
			if (got.Header.Get("Link") != "") != (strings.HasPrefix(query, "?n=2")) {
				t.Errorf("Link for the query %s = %q, want a link exactly when more tags follow", query, got.Header.Get("Link"))
			}
		}

		f.Want(f.Do("GET", "/v2/none/tags/list", nil), 404, apierr.NameUnknown)
		f.Want(f.Do("GET", "/v2/none/tags/list?n=0", nil), 404, apierr.NameUnknown)
		f.Want(f.Do("POST", "/v2/a/tags/list", nil), 405, apierr.Unsupported)
	})
}

// A page of the tag list has a maximum length, however many tags the client asks for. The Link header points to the
// remaining tags.
func TestTagsAreCapped(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		d, body := f.PushImage(f.Nodes[0], "a", "latest", "")
		tags := make([]oci.Tag, 0, 10_000+5)
		for i := range 10_000 + 5 {
			tags = append(tags, oci.Tag(fmt.Sprintf("t%05d", i)))
		}
		f.Propose(fsm.PutManifest{Repo: "a", Digest: d, MediaType: oci.TypeOCIManifest, Body: body, Tags: tags})
		for _, path := range []string{"/v2/a/tags/list?n=1000000000", "/v2/a/tags/list"} {
			all, pages := readAllPages(f, path, tagsOf)
			if len(all) != 10_000+6 || pages != 2 {
				t.Errorf("%s returned %d tags on %d pages, want 10006 on 2", path, len(all), pages)
			}
		}
	})
}

// Without a quorum, a node answers 503 and not 404 for an unknown repository, because other nodes may have it.
func TestUnknownRepositoryWithoutQuorumIsUnavailable(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		f.Nodes[0].Log.SetAlone(true)
		f.Nodes[0].Log.ServeStale()
		got := f.Want(f.Do("GET", "/v2/unheard/tags/list", nil), 503, apierr.Unavailable)
		f.WantHeader(got, "Retry-After: 2", "Warning: ")
	})
}

func TestCatalogIsPaginated(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		if got := f.Do("GET", "/v2/_catalog", nil); string(got.Content) != `{"repositories":[]}` {
			t.Errorf("catalog of an empty registry = %s, want an empty list", got.Content)
		}

		var want []string
		for i := range 7 {
			repo := fmt.Sprintf("team/app%d", i)
			want = append(want, repo)
			f.PushImage(f.Nodes[0], repo, "1", "")
		}

		all, pages := readAllPages(f, "/v2/_catalog?n=3", reposOf)
		if !slices.Equal(all, want) || pages != 3 {
			t.Errorf("catalog with n=3 = %v on %d pages, want %v on 3 pages", all, pages, want)
		}

		if got := f.Do("GET", "/v2/_catalog?n=0", nil); string(got.Content) != `{"repositories":[]}` ||
			got.Header.Get("Link") != "" {
			t.Errorf("catalog with n=0 = %s, want an empty list and no link", got.Content)
		}

		// The next page is right even if the last repository of the previous page was deleted.
		f.Want(f.Do("DELETE", "/v2/team/app3/manifests/1", nil), 202, "")
		for _, path := range []string{"/v2/_catalog?n=2&last=team/app3", "/v2/_catalog?n=2&last=team%2Fapp3"} {
			got := f.Want(f.Do("GET", path, nil), 200, "")
			if string(got.Content) != `{"repositories":["team/app4","team/app5"]}` || got.Header.Get("Link") == "" {
				t.Errorf("GET %s: %s, Link %q, want team/app4, team/app5 and a link", path, got.Content, got.Header.Get("Link"))
			}
		}

		got := f.Want(f.Do("GET", "/v2/_catalog?n=1000000000&last=team/app5", nil), 200, "")
		if string(got.Content) != `{"repositories":["team/app6"]}` || got.Header.Get("Link") != "" {
			t.Errorf("catalog with a huge n: %s, Link %q, want only team/app6 and no link", got.Content, got.Header.Get("Link"))
		}

		f.Want(f.Do("GET", "/v2/_catalog?n=-1", nil), 400, apierr.PageInvalid)
		f.Want(f.Do("GET", "/v2/_catalog?n=1e9", nil), 400, apierr.PageInvalid)
	})
}

func TestSubjectWithoutReferrersGetsAnEmptyIndex(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		subject, _ := f.PushImage(f.Nodes[0], "a", "t", "")
		for _, p := range []string{"/v2/a/referrers/" + subject.String(), "/v2/none/referrers/" + apitest.SomeDigest} {
			got := f.Want(f.Do("GET", p, nil), 200, "")
			f.WantHeader(got, "Content-Type: "+oci.TypeOCIIndex, "OCI-Filters-Applied: ")
			if string(got.Content) != noReferrers {
				t.Errorf("GET %s = %s, want an empty index", p, got.Content)
			}
		}
		f.Want(f.Do("GET", "/v2/a/referrers/nonsense", nil), 400, apierr.DigestInvalid)
	})
}

const noReferrers = `{"schemaVersion":2,"mediaType":"` + oci.TypeOCIIndex + `","manifests":[]}`

func TestReferrersAreFilteredAndPaginated(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		subject, manifest := f.PushImage(f.Nodes[0], "a", "t", "")
		path := "/v2/a/referrers/" + subject.String()

		config := []byte("{}")
		attach := func(i int, kind, note string) {
			f.Helper()

			extra := fmt.Sprintf(
				`,"artifactType":%q,"annotations":{"i":"%d","note":%q},"subject":{"mediaType":%q,"digest":%q,"size":%d}`,
				kind, i, note, oci.TypeOCIManifest, subject, len(manifest))
			got := f.Want(f.Do("PUT", fmt.Sprintf("/v2/a/manifests/ref-%d", i), apitest.Image(extra, config),
				apitest.TypeManifest), 201, "")
			f.WantHeader(got, "OCI-Subject: "+subject.String())
		}

		for i := range 9 {
			attach(i, []string{"example/sbom+json", "example/sig"}[i%2], "")
		}

		digests := func(body []byte) []string {
			var l struct {
				Manifests []oci.Descriptor
			}
			_ = json.Unmarshal(body, &l)

			var out []string
			for _, m := range l.Manifests {
				if m.Annotations["i"] == "" || m.ArtifactType == "" || m.MediaType != oci.TypeOCIManifest {
					t.Errorf("referrer = %+v, want an OCI manifest with its annotations and artifact type", m)
				}
				out = append(out, m.Digest.String())
			}
			return out
		}

		all, _ := readAllPages(f, path, digests)
		paged, pages := readAllPages(f, path+"?n=4", digests)
		if len(all) != 9 || pages != 3 || !slices.Equal(all, paged) {
			t.Errorf("got %d referrers without paging and %d on %d pages, want the same 9 on 3 pages",
				len(all), len(paged), pages)
		}

		sbom := path + "?artifactType=" + url.QueryEscape("example/sbom+json")
		f.WantHeader(f.Do("GET", sbom, nil), "OCI-Filters-Applied: artifactType")
		if found, pages := readAllPages(f, sbom+"&n=2", digests); len(found) != 5 || pages != 3 {
			t.Errorf("the SBOM filter found %d referrers on %d pages, want 5 on 3", len(found), pages)
		}

		if found, _ := readAllPages(f, path+"?artifactType=example/sbom+json&n=2", digests); len(found) != 5 {
			t.Errorf("a filter with an unescaped plus sign finds %d referrers, want 5", len(found))
		}

		for query, status := range map[string]int{
			"?n=-1": 400, "?n=x": 400, "?n=1000000000": 200, "?last=gone": 200, "?last=%00%ff": 200,
		} {
			if got := f.Do("GET", path+query, nil); got.StatusCode != status {
				t.Errorf("status of the referrers query %s = %s, want %d", query, got.Status, status)
			}
		}

		if got := f.Do("GET", path+"?n=0", nil); string(got.Content) != noReferrers || got.Header.Get("Link") != "" {
			t.Errorf("referrers with n=0 = %s, want an empty index and no link", got.Content)
		}

		// A deleted referrer isn't listed any more, but the next page can still begin after it.
		f.Want(f.Do("DELETE", "/v2/a/manifests/"+all[3], nil), 202, "")
		rest, _ := readAllPages(f, path+"?last="+all[3], digests)
		if left, _ := readAllPages(f, path, digests); len(left) != 8 || slices.Contains(left, all[3]) ||
			!slices.Equal(rest, all[4:]) {
			t.Errorf("after a deletion, %d referrers are left and %d follow the deleted one, want the other 8 and the last 5",
				len(left), len(rest))
		}

		// Pages with large annotations have fewer items, so that clients can read them.
		for i := 10; i < 14; i++ {
			attach(i, "example/large", strings.Repeat("z", 1<<20))
		}

		found, pages := readAllPages(f, path+"?artifactType=example/large", func(body []byte) []string {
			if len(body) > oci.MaxManifest {
				t.Errorf("a page of referrers has %d bytes, want at most %d", len(body), oci.MaxManifest)
			}
			return digests(body)
		})
		if len(found) != 4 || pages != 2 {
			t.Errorf("got %d large referrers on %d pages, want 4 on 2", len(found), pages)
		}
	})
}

// A client that was told that a layer exists can rely on it for 12 hours, although no image refers to the layer. The
// request may come in the last second of an hour, so the layer must outlast the beginnings of 12 more hours.
func TestConfirmedLayerStaysForTwelveHours(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		n := f.Nodes[0]

		var hour uint32
		passHours := func(count int) {
			for range count {
				hour++
				f.Must(n.Log.Propose(t.Context(), fsm.SweepBatch{Sweep: fsm.Sweep{Hour: hour}, Size: 250}))
			}
		}
		passHours(1)

		for _, age := range []int{0, 11, 12, 13, 23} {
			layer := fmt.Append(nil, "a layer of the age ", age)
			path := "/v2/a/blobs/" + f.PushBlob(n, "a", layer).String()
			passHours(age)

			// Only in the hour before its lease can be renewed may the client have to upload the layer again.
			status := f.Do("HEAD", path, nil).StatusCode
			if age == 12 && status == 404 {
				f.PushBlob(n, "a", layer)
				status = f.Do("HEAD", path, nil).StatusCode
			}

			passHours(12)
			if later := f.Do("GET", path, nil).StatusCode; status != 200 || later != 200 {
				t.Errorf("HEAD after %d hours = %d, and GET 12 hours later = %d, want 200 for both", age, status, later)
			}
		}
	})
}

func TestLayerIsNotConfirmedIfItsLeaseCannotBeRenewed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		n := f.Nodes[0]
		path := "/v2/a/blobs/" + f.PushBlob(n, "a", []byte("layer")).String()
		for hour := range uint32(20) {
			f.Must(n.Log.Propose(t.Context(), fsm.SweepBatch{Sweep: fsm.Sweep{Hour: hour + 1}, Size: 250}))
		}

		n.Log.SetAlone(true)
		if status := f.Do("HEAD", path, nil).StatusCode; status != 404 {
			t.Errorf("HEAD of an expiring layer without a quorum = %d, want 404", status)
		}

		n.Log.SetAlone(false)
		f.Want(f.Do("HEAD", path, nil), 200, "")
	})
}

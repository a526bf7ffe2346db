package api

import (
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// The cost of listing repositories depends only on those that the caller may see, and not on how many are hidden.
func TestHiddenRepositoriesCostNothing(t *testing.T) {
	tier.Full(t)

	bubble.Serial(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")
		f.User("pat", "pull:public/**", "pull:x*/a", "pull:team/app")

		n := f.Nodes[0]
		body := []byte(`{"schemaVersion":2,"mediaType":"` + oci.TypeOCIIndex + `","manifests":[]}`)
		add := func(repo string) {
			f.Propose(fsm.PutManifest{Repo: oci.Repo(repo), Digest: digest.FromBytes(body), Body: body, Tags: []oci.Tag{"1"}})
		}

		for _, repo := range []string{
			"public/base", "public/z", "publicity", "team/app", "team/app/b", "team/app2", "x1/a", "x1/b", "y",
		} {
			add(repo)
		}

		const want = `{"repositories":["public/base","public/z","team/app","x1/a"]}`
		token := "Authorization: Bearer " + f.Token(n, "pat", "registry:catalog:*")
		handler := n.API.Handler()
		cost := func() float64 {
			r := httptest.NewRequest("GET", "/v2/_catalog", nil)
			name, value, _ := strings.Cut(token, ": ")
			r.Header.Set(name, value)
			return testing.AllocsPerRun(3, func() { handler.ServeHTTP(httptest.NewRecorder(), r) })
		}

		before := cost()
		for i := range 2000 {
			add(fmt.Sprintf("secret/r%d", i))
		}

		if got := f.Want(f.Do("GET", "/v2/_catalog", nil, token), 200, ""); string(got.Content) != want {
			t.Errorf("pat's catalog = %s, want %s", got.Content, want)
		}
		if after := cost(); after > 2*before+100 {
			t.Errorf("the catalog takes %.0f allocations with 2000 more hidden repositories, want at most about twice %.0f",
				after, before)
		}
	})
}

// A user with grants for individual repositories gets each repository exactly once by following the catalog's
// pagination links.
func TestCatalogPagesListEachGrantedRepositoryOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		for _, repo := range []string{"a/x", "a/x2", "b/y", "c/z"} {
			f.PushImage(f.Nodes[0], repo, "1", "")
		}

		f.User("root")
		f.User("pat", "pull:a/x", "pull:b/y", "pull:c/*")

		var all []string
		for path := "/v2/_catalog?n=1"; path != "" && len(all) < 10; {
			got := f.Want(f.Do("GET", path, nil, f.As("pat")), 200, "")
			var page struct{ Repositories []string }
			f.Must(nil, json.Unmarshal(got.Content, &page))
			all = append(all, page.Repositories...)
			path, _, _ = strings.Cut(strings.TrimPrefix(got.Header.Get("Link"), "<"), ">")
		}

		if want := []string{"a/x", "b/y", "c/z"}; !slices.Equal(all, want) {
			t.Errorf("the catalog's pages together list %q, want %q", all, want)
		}
	})
}

package api

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/api/ui"
	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// wantListed checks the names of the groups and the last segments of the repositories on a page, in their order.
func wantListed(f *apitest.Fixture, path, session, want string) {
	f.Helper()
	page := f.See(f.Nodes[0], path, 200, session)

	var names []string
	for _, match := range regexp.MustCompile(`<b>([^<]+)</b></a>`).FindAllSubmatch(page.Content, -1) {
		names = append(names, string(match[1]))
	}

	if got := strings.Join(names, ", "); got != want {
		f.Errorf("%s lists %q, want %q", path, got, want)
	}
}

func TestHomeGroupsSortsAndFilters(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]

		for i, repo := range []string{"pay/api", "wiki", "shop/web", "pay/ledger"} {
			pushed := time.Now().Add(time.Duration(i-4) * time.Hour)
			f.LogEpoch = pushed.UnixMilli()
			f.PushConfigured(repo, "1", imageConfig, "{}", strings.Repeat("x", 4000-1000*i))
		}
		f.Propose(fsm.DescribeRepository{Repo: "pay/api", Description: new("Cards & refunds")})

		for path, want := range map[string]string{
			"/":               "pay, ledger, api, shop, web, No namespace, wiki",
			"/?sort=name":     "No namespace, wiki, pay, api, ledger, shop, web",
			"/?sort=size":     "pay, api, ledger, No namespace, wiki, shop, web",
			"/?filter=W":      "shop, web, No namespace, wiki",
			"/?top-level=yes": "wiki",
			"/pay/?sort=name": "api, ledger",
		} {
			wantListed(f, path, "", want)
		}

		f.See(n, "/?q=web+shop", 200, "", `href="/shop/web"`, `!href="/wiki"`, `!href="/pay/api"`)
		f.See(n, "/?q=REFUNDS+pay", 200, "", `href="/pay/api"`, `!href="/pay/ledger"`)
		f.See(n, "/?q="+strings.Repeat("pay+", 11), 200, "", `!href="/pay/api"`)
		f.See(n, "/?q=refunds+shop", 200, "", `!href="/pay/api"`, `!href="/shop/web"`)

		f.See(n, "/?filter=a&sort=size", 200, "", "Cards &amp; refunds", `href="/pay/?filter=a&amp;sort=size"`, "!Private")
		f.See(n, "/?filter=none", 200, "", "Nothing matches", "!Nothing has been pushed")
		f.See(n, "/?sort=color", 400, "", "must be name, size or findings")
		f.See(n, "/?show=blue", 400, "")
	})
}

func TestHomeKeepsMirroredRegistriesApart(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		pushVersions(f, "team/app", "1")
		f.User("root", "admin:**")
		root := logIn(f, f.Nodes[0], "root")

		upstream := f.Serve(&http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", oci.TypeOCIIndex)
			w.Header().Set("Docker-Content-Digest", apitest.DigestOf(apitest.EmptyIndex()))
			_, _ = w.Write(apitest.EmptyIndex())
		})}, f.Listen()).Address()
		f.AddUpstream("http://"+upstream, client.UpstreamSettings{"as": "hub"})
		f.Want(f.Do("GET", "/v2/hub/nginx/manifests/1", nil, f.As("root")), 200, "")

		f.See(f.Nodes[0], "/", 200, root, "Mirrored registries")
		wantListed(f, "/", root, "team, app, "+upstream+", nginx")
		wantListed(f, "/?show=local", root, "team, app")
		wantListed(f, "/?show=mirrored", root, upstream+", nginx")
		wantListed(f, "/?upstream="+upstream, root, "nginx")
	})
}

func TestHomeShowsOnlyWhatVisitorsMayPull(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]

		image := f.PushArtifact("pay/vault", apitest.Runnable("1"))
		scan := f.RecordedReport("grype.sarif.json")
		f.PushFile("pay/vault", apitest.File{Type: "application/sarif+json", Name: "a.json", Content: scan, Subject: image})
		f.PushArtifact("pay/docs", apitest.Runnable("1"))
		f.PushArtifact("base/go", apitest.Runnable("1"))
		f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "pay/**", Quota: 50 << 30}})

		f.User("root", "admin:**")
		f.User("olga", "owner:pay/**")
		f.Grant("anonymous", "pull:pay/docs")
		f.Grant("authenticated", "pull:base/**")
		olga := logIn(f, n, "olga")

		f.See(n, "/", 200, olga, "3 repositories", "1 critical", " of 50 GiB", ">Internal<", ">Private<", "!still counting")
		wantListed(f, "/?sort=findings", olga, "pay, vault, docs, base, go")
		wantListed(f, "/?show=critical", olga, "pay, vault")
		wantListed(f, "/?show=public", olga, "pay, docs")

		for _, path := range []string{"/", "/pay/"} {
			f.See(n, path, 200, "", "1 repository, 1 tag", ">Public</span>", "not scanned", "Quota 50 GiB",
				"!vault", "!1 critical", "! of 50 GiB", "!no findings")
		}
		wantListed(f, "/?show=critical", "", "")
	})
}

func TestHomeDoesNotCountAttachmentTags(t *testing.T) {
	testSecurity(t, func(f securityFixture) {
		d := f.push("team/app", "1")
		f.push("team/app", "sha256-ordinary")
		f.push("team/web", "1")

		for _, suffix := range []string{".sig", ".att", ".sbom"} {
			tag := "sha256-" + d.Encoded() + suffix
			f.PushFile("team/app", apitest.File{Type: "text/plain", Content: []byte(suffix), Tag: tag})

			f.see("/", "2 repositories, 3 tags", `"number desktop soft">3<`, `"number desktop">2<`)
			f.see("/team/", "2 repositories, 3 tags", `"number desktop">2<`)
		}
	})
}

func TestLongRepositoryListsArePaginated(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		push := func(repo string) {
			f.Want(f.Do("PUT", "/v2/"+repo+"/manifests/1", apitest.EmptyIndex(), "Content-Type: "+oci.TypeOCIIndex), 201, "")
		}

		for i := range ui.PageRows + 1 {
			push(fmt.Sprintf("big/r%02d", i))
		}
		for i := range 15 {
			push(fmt.Sprintf("team%02d/app", i))
		}

		f.See(n, "/?sort=name", 200, "", "66 repositories", "Show all 51 repositories", "/big/r35", "!/big/r36",
			"/team13/app", "!/team14/app", `href="/?from=15&amp;sort=name"`)
		wantListed(f, "/?from=15&sort=name", "", "team14, app")

		f.See(n, "/big/?sort=name", 200, "", "/big/r49", "!/big/r50", `href="/big/?from=50&amp;sort=name"`)
		wantListed(f, "/big/?from=50&sort=name", "", "r50")
		wantListed(f, "/big/?from=999&sort=name", "", "r50")
	})
}

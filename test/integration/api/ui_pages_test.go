package api

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/ui"
	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/oci"
	"pier/internal/pattern"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/image"
	"pier/test/kit/tier"
)

// submit posts a form with the given session, as a browser on one of the registry's pages would, and returns the
// response.
func submit(f *apitest.Fixture, n *apitest.Node, path, session string, fields ...string) apitest.Answer {
	f.Helper()
	form := url.Values{}
	for _, field := range fields {
		name, value, _ := strings.Cut(field, "=")
		form.Set(name, value)
	}
	return f.DoOn(n, "POST", path, form.Encode(), "Content-Type: application/x-www-form-urlencoded", "Cookie: "+session,
		"Sec-Fetch-Site: same-origin")
}

// logIn returns the session cookie of a user.
func logIn(f *apitest.Fixture, n *apitest.Node, name string) string {
	f.Helper()
	a := submit(f, n, "/-/login", "", "name="+name, "password="+name+"'s-password", "to=/team/app")
	if a.StatusCode != http.StatusSeeOther || a.Header.Get("Location") != "/team/app" || len(a.Cookies()) != 1 {
		f.Fatalf("logging in returned status %d and headers %v, want 303 to /team/app with one cookie",
			a.StatusCode, a.Header)
	}
	return a.Cookies()[0].Name + "=" + a.Cookies()[0].Value
}

const (
	imageConfig = "application/vnd.oci.image.config.v1+json"
	chartConfig = "application/vnd.cncf.helm.config.v1+json"
)

func TestPagesListSearchAndDescribeImages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		host := n.Address()
		f.See(n, "/", 200, "", "Nothing has been pushed yet", `class="button main" href="/-/connect"`)
		f.See(n, "/-/connect", 200, "", "docker push "+host+"/hello:test", "!docker login")

		const hostile = `<script>alert(1)</script>\" onfocus=alert(1) '`
		config := `{"os":"linux","architecture":"arm64","config":{"Cmd":["` + hostile + `"],"Env":["A=` + hostile +
			`"],"Labels":{"` +
			hostile + `":"` + hostile + `"}},"history":[{"created_by":"RUN ` + hostile +
			`"},{"created_by":"USER 1","empty_layer":true}]}`
		old := f.PushConfigured("team/app", "1.0", imageConfig, `{"os":"linux","architecture":"amd64"}`, "first layer")
		f.Want(f.Do("PUT", "/v2/team/app/manifests/latest", f.Do("GET", "/v2/team/app/manifests/1.0", nil).Content,
			"Content-Type: "+oci.TypeOCIManifest), 201, "")
		d := f.PushConfigured("team/app", "1.1", imageConfig, config, "first layer")
		f.Want(f.Do("PUT", "/v2/team/app/manifests/latest", f.Do("GET", "/v2/team/app/manifests/1.1", nil).Content,
			"Content-Type: "+oci.TypeOCIManifest), 201, "")
		f.PushBlob(n, "team/app", []byte("{}"))
		signature := apitest.Image(fmt.Sprintf(
			`,"artifactType":"application/<b>sig","subject":{"mediaType":%q,"digest":%q,"size":%d}`,
			oci.TypeOCIManifest, d, len(f.Do("GET", "/v2/team/app/manifests/1.1", nil).Content)), []byte("{}"))
		f.Want(f.Do("PUT", "/v2/team/app/manifests/"+digest.FromBytes(signature).String(), signature,
			"Content-Type: "+oci.TypeOCIManifest), 201, "")
		f.PushConfigured("v2/taken", "1", imageConfig, "{}", "x")
		f.PushConfigured("charts/web", "1.2.3", chartConfig, `{"name":"web"}`, "x")
		f.PushConfigured("files/model", "3", "application/x.model", "{}", "x")

		f.See(n, "/", 200, "", `href="/team/app"`, `href="/team/app:1.1"`, "arm64", `href="/-/r/v2/taken"`, "6 tags",
			"helm pull oci://"+host+"/charts/web --version 1.2.3", `data-copy="`+host+"/files/model:3")
		f.See(n, "/?q=app", 200, "", `<mark>app</mark>`, "!taken")
		f.See(n, "/?q=1.1", 200, "", `<span class="soft">team/<wbr>app<wbr>:</span><mark>1.1</mark>`, "!1.0")
		f.See(n, "/?q=APP", 200, "", `<mark>app</mark>`)
		f.See(n, "/-/r/v2/taken:1", 200, "", "docker pull "+host+"/v2/taken:1")
		f.See(n, "/charts/web:1.2.3", 200, "", "<code>helm pull oci://"+host+"/charts/web --version 1.2.3", "!docker pull")
		f.See(n, "/charts/web:1.2.3", 200, "", "<h2>Chart</h2>", "!<h2>Image</h2>")
		f.See(n, "/team/app", 200, "", `href="/team/app:latest"`, `href="/team/app:1.0"`, "Roll back latest",
			`aria-label="Signature"`)
		f.See(n, "/team/app?filter=1.0", 200, "", `href="/team/app:1.0"`, "!<b>1.1</b>")
		page := f.See(n, "/team/app:1.1", 200, "", "linux/arm64", "&lt;script&gt;alert(1)", "11 B", "Signature",
			"application/&lt;b&gt;sig", `href="/team/app:1.0"`,
			"!<script>", "!<b>sig", "!\" onfocus")
		if csp := page.Header.Get("Content-Security-Policy"); !strings.Contains(csp, "default-src 'none'") ||
			strings.Contains(csp, "unsafe") {
			t.Errorf("the Content-Security-Policy = %q, want default-src 'none' and no unsafe source", csp)
		}
		f.See(n, "/team/app@"+old.String(), 200, "", "linux/amd64", `href="/team/app:1.0"`)
		f.See(n, `/?q=%3Cscript%3Ealert(1)%3C/script%3E`, 200, "", "!<script>alert")
		for _, missing := range []string{
			"/team/none", "/team/app:none", "/team/app@" + apitest.SomeDigest, "/Team", "/team/app:a:b",
		} {
			f.See(n, missing, 404, "", "Image not found")
		}
		f.See(n, "/-/none", 404, "", "No such page", "!Image not found")
		for pasted, to := range map[string]string{
			"docker pull " + host + "/team/app:1.1": "/team/app:1.1", "https://" + host + "/team/app": "/team/app",
			"v2/taken:1": "/-/r/v2/taken:1", "team/app@" + d.String(): "/team/app@" + d.String(),
		} {
			f.WantHeader(f.Do("GET", "/?q="+url.QueryEscape(pasted), nil), "Location: "+to)
		}
		for _, foreign := range []string{"old.lan:5000/team/app:1.1", "https://old.lan/team/app@" + d.String()} {
			f.Want(f.Do("GET", "/?q="+url.QueryEscape(foreign), nil), 200, "")
		}
	})
}

// Images must still be listed after cosign has pushed more than a page of newer tags for signatures.
func TestSignatureTagsDoNotPushImagesOffLists(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		f.PushConfigured("a", "1.0", imageConfig, `{"os":"linux","architecture":"arm","variant":"v7"}`, "x")
		for i := range ui.PageRows + 1 {
			f.PushConfigured("a", fmt.Sprintf("sha256-%064x.sig", i), imageConfig, "{}", "y")
		}
		f.See(f.Nodes[0], "/", 200, "", `href="/a:1.0"`, "arm/v7")
		f.See(f.Nodes[0], "/a", 200, "", `href="/a:1.0"`, "!.sig")
		f.See(f.Nodes[0], "/a:1.0", 200, "", "linux/arm/v7")
	})
}

// Pages that list images skip oversized manifests, because reading megabytes for each image would take seconds.
func TestListsSkipOversizedManifests(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]

		for tag, size := range map[string]int{"small": 1, "large": inspect.MaxListed} {
			d, _ := f.PushImage(n, tag, "1", `,"annotations":{"for":"`+tag+`"}`)
			signature := apitest.Image(`,"artifactType":"application/sig"`, []byte("x"))
			f.PushBlob(n, tag, []byte("x"))
			f.Want(f.Do("PUT", "/v2/"+tag+"/manifests/signature", signature, "Content-Type: "+oci.TypeOCIManifest), 201, "")

			entry := image.NewBlob(oci.TypeOCIManifest, signature)
			entry.ArtifactType = "application/sig"
			padding := image.Note(strings.Repeat("x", size))
			list := image.Index{Manifests: image.Descriptors(entry), Annotations: padding}.Build().Body
			f.Want(f.Do("PUT", "/v2/"+tag+"/manifests/"+strings.Replace(d.String(), ":", "-", 1), list,
				"Content-Type: "+oci.TypeOCIIndex), 201, "")
		}

		f.See(n, "/small", 200, "", `aria-label="Signature"`)
		f.See(n, "/large", 200, "", `!aria-label="Signature"`)
	})
}

// A page must use little memory even for a manifest with hundreds of thousands of entries.
func TestPageOfHugeManifestUsesLittleMemory(t *testing.T) {
	bubble.Serial(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		body := []byte(`{"mediaType":"x/y","manifests":[{}` + strings.Repeat(",{}", 300<<10) + `]}`)
		f.Want(f.Do("PUT", "/v2/a/manifests/1", body, "Content-Type: x/y"), 201, "")
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		f.See(f.Nodes[0], "/a:1", 200, "")
		if runtime.ReadMemStats(&after); after.TotalAlloc-before.TotalAlloc > 32<<20 {
			t.Errorf("rendering the page allocated %d MiB, want at most 32", (after.TotalAlloc-before.TotalAlloc)>>20)
		}
	})
}

// The artifact type of an attachment can be as long as a manifest, so a page must not show it in full.
func TestPageStaysSmallWithLongArtifactTypes(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, func(c *api.Config) { c.UI = true })
		d, _ := f.PushImage(f.Nodes[0], "a", "x", "")
		for i := range 3 {
			attached := fmt.Sprintf(`{"n":%d,"artifactType":%q,"subject":{"digest":%q}}`, i, strings.Repeat("+", 1<<20), d)
			f.Want(f.Do("PUT", fmt.Sprintf("/v2/a/manifests/a%d", i), attached, "Content-Type: x/y"), 201, "")
		}
		if page := f.Want(f.Do("GET", "/a:x", nil), 200, ""); len(page.Content) > 64<<10 {
			t.Errorf("the page has %d bytes, want at most 64 KiB", len(page.Content))
		}
	})
}

func TestUnresponsiveNodeDelaysAListOnlyOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]

		silent := f.Listen()
		defer func() { _ = silent.Close() }()
		f.SetPeer("silent", silent.Addr().String())
		f.Must(n.Log.Propose(f.Context(), fsm.BootNode{ID: "silent", Name: "silent", Epoch: 1, Nonce: "n"}))

		for i := range 20 {
			config := fmt.Appendf(nil, `{"os":"linux","architecture":"%d"}`, i)
			body := apitest.Image("", config)
			f.Must(n.Log.Propose(f.Context(),
				fsm.LinkBlob{Repo: "app", Digest: digest.FromBytes(config), Size: int64(len(config)), Origin: "silent"}))
			f.Must(n.Log.Propose(f.Context(), fsm.PutManifest{
				Repo: "app", Digest: digest.FromBytes(body), MediaType: oci.TypeOCIManifest, Body: body,
				Tags: []oci.Tag{oci.Tag(fmt.Sprint(i))},
			}))
		}

		for _, path := range []string{"/app", "/api/v1/tags?repository=app&platforms=true"} {
			ctx, cancel := context.WithTimeout(f.Context(), 30*time.Second) // Waiting for a single image can take 20 s.
			defer cancel()

			r, err := http.NewRequestWithContext(ctx, http.MethodGet, n.URL+path, nil)
			f.Must(r, err)

			resp, err := f.Client.Do(r)
			f.Must(resp, err)
			f.Must(nil, resp.Body.Close())
			if resp.StatusCode != http.StatusOK {
				t.Errorf("status of %s with an unresponsive node = %d, want 200", path, resp.StatusCode)
			}
		}
	})
}

// Enabling the web UI must not change the responses of the registry, admin and health endpoints.
func TestPagesDoNotShadowAPIEndpoints(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		f.Want(f.Do("GET", "/v2/", nil), 200, "")
		f.Want(f.Do("GET", "/v2/team/app/tags/list", nil), 404, apierr.NameUnknown)
		f.Want(f.Do("GET", "/api/v1/none", nil), 404, apierr.Unsupported)
		f.Want(f.Do("POST", "/healthz", nil), 405, apierr.Unsupported)
		f.Want(f.Do("PUT", "/team/app", nil), 404, apierr.Unsupported)
		f.Want(f.Do("POST", "/team/app", nil), 404, apierr.Unsupported)
		for _, path := range []string{"/healthz", "/readyz", "/metrics", "/token?service=pier"} {
			if a := f.Do("GET", path, nil); a.StatusCode != 200 || strings.Contains(a.Header.Get("Content-Type"), "html") {
				t.Errorf("GET %s = %d %s, want status 200 and no HTML", path, a.StatusCode, a.Content)
			}
		}
	})
}

// The total download for a browser's first visit, to a page with 50 tags, must stay small.
func TestFirstVisitIsSmall(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		for i := range 50 {
			f.PushConfigured("team/app", fmt.Sprintf("1.%d", i), imageConfig,
				fmt.Sprintf(`{"os":"linux","architecture":"arm%d"}`, i), "layer")
		}
		total := 0
		for _, path := range []string{"/team/app", "/-/assets/pier.css", "/-/assets/pier.js", "/-/assets/icon.svg"} {
			total += len(f.Do("GET", path, nil, "Accept-Encoding: gzip").Content)
		}
		if t.Logf("%d bytes", total); total > 20_000 {
			t.Errorf("a first visit downloads %d bytes, want at most 20,000", total)
		}
	})
}

func TestTagFormsNeedPermissionAndQuorum(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		one, _ := f.PushImage(n, "team/app", "1", "")
		f.PushImage(n, "team/app", "1", `,"annotations":{"a":"b"}`)
		f.User("root", "admin:**")
		f.User("alice", "push:team/**")
		f.User("bob", "pull:team/**")
		alice, bob := logIn(f, n, "alice"), logIn(f, n, "bob")
		rollBack := []string{"repository=team/app", "tag=1", "digest=" + one.String(), "replace=yes", "to=/team/app"}
		pointsTo := func(want digest.Digest) {
			t.Helper()
			if got, err := n.State.ResolveTag("team/app", "1"); got != want || want != "" && err != nil {
				t.Errorf("the tag points to %s (%v), want %s", got, err, want)
			}
		}

		f.See(n, "/team/app:1", 200, bob, "!Roll back", "!Delete tag")
		f.Seen(submit(f, n, "/-/tag/set", bob, rollBack...), 403)
		f.Seen(submit(f, n, "/-/tag/set", "", rollBack...), 401)
		f.See(n, "/team/app:1", 200, alice, "Roll back", "!Delete tag")
		f.WantHeader(submit(f, n, "/-/tag/set", alice, rollBack...), "Location: /team/app")
		pointsTo(one)

		root := logIn(f, n, "root")
		f.See(n, "/team/app:1", 200, root, "Delete tag")
		f.Seen(submit(f, n, "/-/tag/delete", alice, rollBack...), 403)
		f.WantHeader(submit(f, n, "/-/tag/delete", root, rollBack...), "Location: /team/app")
		pointsTo("")
		f.See(n, "/team/app?tab=history", 200, root, "Trash", "Restore")
		f.WantHeader(submit(f, n, "/-/tag/set", root, rollBack[:3]...), "Location: /")
		pointsTo(one)
		f.Seen(f.Do("POST", "/-/tag/delete", url.Values{"repository": {"team/app"}, "tag": {"1"}}.Encode(), "Cookie: "+root,
			"Sec-Fetch-Site: cross-site", "Content-Type: application/x-www-form-urlencoded"), 403)
		pointsTo(one)

		// On the operator's word, pages stay readable and show a warning, but changes are refused.
		n.Log.SetAlone(true)
		n.Log.ServeStale()
		f.See(n, "/team/app:1", 200, root, "can&#39;t reach a quorum", "!Delete tag")
		f.Seen(submit(f, n, "/-/tag/delete", root, rollBack...), 503)
		pointsTo(one)
	})
}

func TestPagesFollowThemeAndLanguagePreferences(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		a := submit(f, f.Nodes[0], "/-/preferences", "", "theme=dark", "language=ko", "to=/?q=a")
		f.WantHeader(a, "Location: /?q=a")
		var cookies []string
		for _, c := range a.Cookies() {
			cookies = append(cookies, c.Name+"="+c.Value)
		}
		f.See(f.Nodes[0], "/", 200, strings.Join(cookies, "; "), `lang="ko" data-theme="dark"`, "저장소")
		f.Seen(f.Do("GET", "/", nil, "Accept-Language: ko-KR,ko;q=0.9,en;q=0.8"), 200, `lang="ko"`)
		f.Seen(f.Do("GET", "/", nil, "Accept-Language: fr, en;q=0.5"), 200, `lang="en"`)
		for _, asset := range []string{"pier.css", "pier.js", "icon.svg"} {
			if a := f.Do("GET", "/-/assets/"+asset, nil); a.StatusCode != 200 || a.Header.Get("Cache-Control") != "no-cache" {
				t.Errorf("the asset %s has status %d and headers %v, want 200 and Cache-Control: no-cache",
					asset, a.StatusCode, a.Header)
			}
		}
	})
}

func TestClusterPageShowsNodeStatesAndFindings(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		n.Cluster = threeNodes{}
		n.Renew()
		f.See(n, "/-/cluster", 200, "", "Pushes tolerate the loss of 1 of 3", "unreachable",
			"pier doctor", "!/-/cluster?check")

		f.User("root", "admin:**")
		root := logIn(f, n, "root")
		f.See(n, "/-/cluster", 200, root, "/-/cluster?check=all")

		n.Config.Doctor = func(ctx context.Context) []client.Finding {
			full := client.Problem("disk", "it is <full>", "run `pier storage gc --now`")
			return []client.Finding{client.Fine("disk", "fine"), full}
		}
		n.Renew()
		f.See(n, "/-/cluster?check=all", 200, root, "It is &lt;full&gt;", "pier storage gc --now")

		n.Cluster = noLeader{}
		n.Renew()
		f.See(n, "/-/cluster", 200, root, "elm isn&#39;t voting: The journal", "!oak isn&#39;t voting",
			"2 of 3 nodes are reachable")
	})
}

// threeNodes is a cluster of which one node is down.
type threeNodes struct{ apitest.NoCluster }

func (threeNodes) Status(context.Context) (client.Status, error) {
	return client.Status{Quorum: true, TakesPushes: true, CanFail: 1, Nodes: []client.NodeStatus{
		{ID: "node-0", Name: "oak", Role: "leader", State: "alive"}, {ID: "b", Name: "elm", State: "alive", BlobsMissing: 7},
		{ID: "c", Name: "fir", State: "dead"},
	}}, nil
}

// noLeader is a cluster without a leader. One node doesn't vote, and another one was stopped.
type noLeader struct{ apitest.NoCluster }

func (noLeader) Status(context.Context) (client.Status, error) {
	return client.Status{Nodes: []client.NodeStatus{
		{ID: "node-0", Name: "oak", State: "alive"}, {ID: "c", Name: "fir", State: "left"},
		{ID: "b", Name: "elm", State: "alive", NotVoting: "the journal of its Raft log is damaged"},
	}}, nil
}

func TestSettingsTabShowsThePoliciesThatApply(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		f.PushImage(n, "team/app", "1", "")
		f.See(n, "/team/app?tab=settings", 200, "", "No retention policy", "No quota", "This repository is public")
		for _, p := range []fsm.Policy{
			{Pattern: "team/**", Quota: 1 << 30, KeepLast: 10, KeepUsed: 30 * 24, KeepTags: pattern.NewTagList("v*")},
			{Pattern: "team/app", Immutable: pattern.NewTagList("<b>*")},
			{Pattern: "other/**", Quota: 2 << 30},
		} {
			f.Must(n.Log.Propose(t.Context(), fsm.PutPolicy{Policy: p}))
		}
		f.See(n, "/team/app?tab=settings", 200, "", "the 10 newest", "pulled in the last 30 days", "<code>v*</code>",
			"<code>team/**</code> use", "their quota of 1.0 GiB", "<code>&lt;b&gt;*</code> are immutable", "!2.0 GiB")
	})
}

// Requests that announce a body but never send it must not use up the slots for rendering pages. This could happen
// because net/http waits for the body before it sends an error response.
func TestUnfinishedRequestsDoNotBlockOtherPages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, func(c *api.Config) { c.UI = true })
		for range ui.MaxPages {
			f.Dial(f.Nodes[0], "GET /missing:x HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\n")
		}
		f.AwaitBusy(ui.MaxPages)
		f.Want(f.Do("GET", "/", nil), 200, "")
	})
}

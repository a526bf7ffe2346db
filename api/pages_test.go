package api

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/apierr"
	"pier/api/client"
	"pier/api/ui"
	"pier/fsm"
)

// withPages starts n nodes with the web UI that share their token keys.
func withPages(t testing.TB, n int, change func(*Config)) *fixture {
	t.Helper()
	return withAccess(t, n, func(c *Config) {
		c.UI = true
		if change != nil {
			change(c)
		}
	})
}

// see gets a page, and checks its status and texts that it must have. A text that begins with ! must not be there.
func (f *fixture) see(n *testNode, path string, status int, session string, texts ...string) answer {
	f.Helper()
	return f.seen(f.doOn(n, "GET", path, nil, "Cookie: "+session), status, texts...)
}

func (f *fixture) seen(a answer, status int, texts ...string) answer {
	f.Helper()
	if a.StatusCode != status || !strings.HasPrefix(a.Header.Get("Content-Type"), "text/html") {
		f.Fatalf("%s: got %d %s, want a page with %d", a.Request.URL, a.StatusCode, a.body, status)
	}
	for _, text := range texts {
		forbidden, not := strings.CutPrefix(text, "!")
		if strings.Contains(string(a.body), forbidden) == not {
			_, content, _ := strings.Cut(string(a.body), "<main")
			f.Errorf("%s: %q is there: %v\n%s", a.Request.URL, forbidden, not, content)
		}
	}
	return a
}

// submit sends a form as the registry's own page does.
func (f *fixture) submit(n *testNode, path, session string, fields ...string) answer {
	f.Helper()
	form := url.Values{}
	for _, field := range fields {
		name, value, _ := strings.Cut(field, "=")
		form.Set(name, value)
	}
	return f.doOn(n, "POST", path, form.Encode(), "Content-Type: application/x-www-form-urlencoded", "Cookie: "+session,
		"Sec-Fetch-Site: same-origin")
}

// logIn returns the session cookie of a user.
func (f *fixture) logIn(n *testNode, name string) string {
	f.Helper()
	a := f.submit(n, "/-/login", "", "name="+name, "password="+name+"'s-password", "to=/team/app")
	if a.StatusCode != http.StatusSeeOther || a.Header.Get("Location") != "/team/app" || len(a.Cookies()) != 1 {
		f.Fatalf("login: %d %v", a.StatusCode, a.Header)
	}
	return a.Cookies()[0].Name + "=" + a.Cookies()[0].Value
}

const (
	imageConfig = "application/vnd.oci.image.config.v1+json"
	chartConfig = "application/vnd.cncf.helm.config.v1+json"
)

// pushConfigured pushes a configuration of a type and one layer.
func (f *fixture) pushConfigured(repo, tag, configType, config, layer string) digest.Digest {
	f.Helper()
	n := f.nodes[0]
	f.pushBlob(n, repo, []byte(config))
	f.pushBlob(n, repo, []byte(layer))
	m := bytes.Replace(image("", []byte(config), []byte(layer)), []byte("application/octet-stream"), []byte(configType), 1)
	f.want(f.doOn(n, "PUT", "/v2/"+repo+"/manifests/"+tag, m, "Content-Type: "+fsm.TypeOCIManifest), 201, "")
	return digest.FromBytes(m)
}

func TestPagesOfImages(t *testing.T) {
	t.Parallel()
	f := withPages(t, 1, nil)
	n := f.nodes[0]
	host := strings.TrimPrefix(n.url, "http://")
	f.see(n, "/", 200, "", "Nothing has been pushed yet", "docker push "+host+"/debian:12")

	const hostile = `<script>alert(1)</script>\" onfocus=alert(1) '`
	config := `{"os":"linux","architecture":"arm64","config":{"Cmd":["` + hostile + `"],"Env":["A=` + hostile +
		`"],"Labels":{"` +
		hostile + `":"` + hostile + `"}},"history":[{"created_by":"RUN ` + hostile +
		`"},{"created_by":"USER 1","empty_layer":true}]}`
	old := f.pushConfigured("team/app", "1.0", imageConfig, `{"os":"linux","architecture":"amd64"}`, "first layer")
	f.want(f.do("PUT", "/v2/team/app/manifests/latest", f.do("GET", "/v2/team/app/manifests/1.0", nil).body,
		"Content-Type: "+fsm.TypeOCIManifest), 201, "")
	d := f.pushConfigured("team/app", "1.1", imageConfig, config, "first layer")
	f.want(f.do("PUT", "/v2/team/app/manifests/latest", f.do("GET", "/v2/team/app/manifests/1.1", nil).body,
		"Content-Type: "+fsm.TypeOCIManifest), 201, "")
	f.pushBlob(n, "team/app", []byte("{}"))
	signature := image(fmt.Sprintf(`,"artifactType":"application/<b>sig","subject":{"mediaType":%q,"digest":%q,"size":1}`,
		fsm.TypeOCIManifest, d), []byte("{}"))
	f.want(f.do("PUT", "/v2/team/app/manifests/"+digest.FromBytes(signature).String(), signature,
		"Content-Type: "+fsm.TypeOCIManifest), 201, "")
	f.pushConfigured("v2/taken", "1", imageConfig, "{}", "x")
	f.pushConfigured("charts/web", "1.2.3", chartConfig, `{"name":"web"}`, "x")
	f.pushConfigured("files/model", "3", "application/x.model", "{}", "x")

	f.see(n, "/", 200, "", `href="/team/app"`, `href="/team/app:1.1"`, "arm64", `href="/-/r/v2/taken"`, "6 tags",
		"helm pull oci://"+host+"/charts/web --version 1.2.3", "oras pull "+host+"/files/model:3")
	f.see(n, "/?q=app", 200, "", `<mark>app</mark>`, "!taken")
	f.see(n, "/?q=1.1", 200, "", `<span class="soft">team/<wbr>app<wbr>:</span><mark>1.1</mark>`, "!1.0")
	f.see(n, "/?q=APP", 200, "", `<mark>app</mark>`)
	f.see(n, "/-/r/v2/taken:1", 200, "", "docker pull "+host+"/v2/taken:1")
	f.see(n, "/charts/web:1.2.3", 200, "", "<code>helm pull oci://"+host+"/charts/web --version 1.2.3", "!docker pull")
	f.see(n, "/team/app", 200, "", `href="/team/app:latest"`, `href="/team/app:1.0"`, "History of latest", "Roll back",
		`aria-label="Signature"`)
	f.see(n, "/team/app?filter=1.0", 200, "", `href="/team/app:1.0"`, "!<b>1.1</b>")
	page := f.see(n, "/team/app:1.1", 200, "", "linux/arm64", "&lt;script&gt;alert(1)", "11 B", "Signature",
		"application/&lt;b&gt;sig", `href="/team/app:1.0"`,
		"!<script>", "!<b>sig", "!\" onfocus")
	if csp := page.Header.Get("Content-Security-Policy"); !strings.Contains(csp, "default-src 'none'") ||
		strings.Contains(csp, "unsafe") {
		t.Errorf("the page has the policy %q", csp)
	}
	f.see(n, "/team/app@"+old.String(), 200, "", "linux/amd64", `href="/team/app:1.0"`)
	f.see(n, `/?q=%3Cscript%3Ealert(1)%3C/script%3E`, 200, "", "!<script>alert")
	for _, missing := range []string{
		"/team/none", "/team/app:none", "/team/app@" + someDigest, "/Team", "/team/app:a:b", "/-/none",
	} {
		f.see(n, missing, 404, "", "There is no such image")
	}
	for pasted, to := range map[string]string{
		"docker pull " + host + "/team/app:1.1": "/team/app:1.1", "https://" + host + "/team/app": "/team/app",
		"v2/taken:1": "/-/r/v2/taken:1", "team/app@" + d.String(): "/team/app@" + d.String(),
	} {
		f.wantHeader(f.do("GET", "/?q="+url.QueryEscape(pasted), nil), "Location: "+to)
	}
}

// TestSignedImagesStay checks that images are listed though cosign has set newer tags for their signatures.
func TestSignedImagesStay(t *testing.T) {
	t.Parallel()
	f := withPages(t, 1, nil)
	f.pushConfigured("a", "1.0", imageConfig, `{"os":"linux","architecture":"arm","variant":"v7"}`, "x")
	for i := range ui.PageRows + 1 {
		f.pushConfigured("a", fmt.Sprintf("sha256-%064x.sig", i), imageConfig, "{}", "y")
	}
	f.see(f.nodes[0], "/", 200, "", `href="/a:1.0"`, "arm/v7")
	f.see(f.nodes[0], "/a", 200, "", `href="/a:1.0"`, "!.sig")
	f.see(f.nodes[0], "/a:1.0", 200, "", "linux/arm/v7")
}

// TestListsReadLittle checks that a list doesn't read megabytes for each of its images, which took seconds.
func TestListsReadLittle(t *testing.T) {
	t.Parallel()
	f := withPages(t, 1, nil)
	n := f.nodes[0]
	for tag, size := range map[string]int{"small": 1, "large": ui.MaxListed} {
		d, _ := f.pushImage(n, tag, "1", `,"annotations":{"for":"`+tag+`"}`)
		signature := image(`,"artifactType":"application/sig"`, []byte("x"))
		f.pushBlob(n, tag, []byte("x"))
		f.want(f.do("PUT", "/v2/"+tag+"/manifests/signature", signature, "Content-Type: "+fsm.TypeOCIManifest), 201, "")
		list := fmt.Sprintf(
			`{"schemaVersion":2,"manifests":[{"mediaType":%q,"digest":%q,"size":%d,"artifactType":"application/sig"}],"annotations":{"x":%q}}`,
			fsm.TypeOCIManifest, digest.FromBytes(signature), len(signature), strings.Repeat("x", size))
		f.want(f.do("PUT", "/v2/"+tag+"/manifests/"+strings.Replace(d.String(), ":", "-", 1), list,
			"Content-Type: "+fsm.TypeOCIIndex), 201, "")
	}
	f.see(n, "/small", 200, "", `aria-label="Signature"`)
	f.see(n, "/large", 200, "", `!aria-label="Signature"`)
}

// TestPageOfAnOddManifest checks that a page takes little memory for a manifest with hundreds of thousands of entries.
func TestPageOfAnOddManifest(t *testing.T) {
	f := withPages(t, 1, nil)
	body := []byte(`{"manifests":[{}` + strings.Repeat(",{}", 300<<10) + `]}`)
	f.want(f.do("PUT", "/v2/a/manifests/1", body, "Content-Type: x/y"), 201, "")
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f.see(f.nodes[0], "/a:1", 200, "")
	if runtime.ReadMemStats(&after); after.TotalAlloc-before.TotalAlloc > 32<<20 {
		t.Errorf("the page took %d MiB", (after.TotalAlloc-before.TotalAlloc)>>20)
	}
}

// TestListsDoWithoutOtherNodes checks that a node that doesn't answer delays a list once, and not for each image.
// The type of an attachment may be as long as a manifest.
func TestPageOfLongTypes(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, func(c *Config) { c.UI = true })
	d, _ := f.pushImage(f.nodes[0], "a", "x", "")
	for i := range 3 {
		attached := fmt.Sprintf(`{"n":%d,"artifactType":%q,"subject":{"digest":%q}}`, i, strings.Repeat("+", 1<<20), d)
		f.want(f.do("PUT", fmt.Sprintf("/v2/a/manifests/a%d", i), attached, "Content-Type: x/y"), 201, "")
	}
	if page := f.want(f.do("GET", "/a:x", nil), 200, ""); len(page.body) > 64<<10 {
		t.Errorf("the page has %d bytes", len(page.body))
	}
}

func TestListsDoWithoutOtherNodes(t *testing.T) {
	t.Parallel()
	f := withPages(t, 1, nil)
	n := f.nodes[0]
	silent := f.listen()
	defer func() { _ = silent.Close() }()
	f.setPeer("silent", silent.Addr().String())
	f.must(n.log.Propose(f.Context(), fsm.BootNode{ID: "silent", Name: "silent", Epoch: 1, Nonce: "n"}))
	for i := range 20 {
		config := fmt.Appendf(nil, `{"os":"linux","architecture":"%d"}`, i)
		body := image("", config)
		f.must(n.log.Propose(f.Context(),
			fsm.LinkBlob{Repo: "app", Digest: digest.FromBytes(config), Size: int64(len(config)), Origin: "silent"}))
		f.must(n.log.Propose(f.Context(), fsm.PutManifest{
			Repo: "app", Digest: digest.FromBytes(body), MediaType: fsm.TypeOCIManifest, Body: body,
			Tags: []fsm.Tag{fsm.Tag(fmt.Sprint(i))},
		}))
	}
	for _, path := range []string{"/app", "/api/v1/tags?repository=app&platforms=true"} {
		ctx, cancel := context.WithTimeout(f.Context(), 30*time.Second) // one image could take 20 s
		defer cancel()
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, n.url+path, nil)
		f.must(r, err)
		resp, err := f.client.Do(r)
		f.must(resp, err)
		f.must(nil, resp.Body.Close())
	}
}

// TestSearchesLeaveRoom checks that pages that read all names wait for one another, and that others don't.
func TestSearchesLeaveRoom(t *testing.T) {
	t.Parallel()
	f := withPages(t, 1, nil)
	f.pushImage(f.nodes[0], "team/app", "1", "")
	scans := &f.nodes[0].api.ui.Scans
	scans.Wait = time.Millisecond
	for n := scans.Size; n > 0; n-- {
		f.must(scans.Acquire(f.Context(), fmt.Sprint(n), 1, nil))
	}
	f.see(f.nodes[0], "/?q=1", 503, "")
	f.see(f.nodes[0], "/team/app?filter=1", 503, "")
	f.see(f.nodes[0], "/team/app", 200, "")
}

// TestPagesLeaveEndpoints checks that the UI changes no answer to programs.
func TestPagesLeaveEndpoints(t *testing.T) {
	t.Parallel()
	f := withPages(t, 1, nil)
	f.want(f.do("GET", "/v2/", nil), 200, "")
	f.want(f.do("GET", "/v2/team/app/tags/list", nil), 404, apierr.NameUnknown)
	f.want(f.do("GET", "/api/v1/none", nil), 404, apierr.Unsupported)
	f.want(f.do("POST", "/healthz", nil), 405, apierr.Unsupported)
	f.want(f.do("PUT", "/team/app", nil), 404, apierr.Unsupported)
	f.want(f.do("POST", "/team/app", nil), 404, apierr.Unsupported)
	for _, path := range []string{"/healthz", "/readyz", "/metrics", "/token?service=pier"} {
		if a := f.do("GET", path, nil); a.StatusCode != 200 || strings.Contains(a.Header.Get("Content-Type"), "html") {
			t.Errorf("%s answers %d %s", path, a.StatusCode, a.body)
		}
	}
}

func TestPageSessions(t *testing.T) {
	t.Parallel()
	f := withPages(t, 2, func(c *Config) { c.Access.Proxies = mustPrefixes(t, "127.0.0.1/32") })
	first, second := f.nodes[0], f.nodes[1]
	f.pushImage(first, "team/app", "1", "")
	f.pushImage(first, "secret/app", "1", "")
	f.user("root", "admin:**")
	f.user("alice", "pull:team/**")

	f.see(first, "/", 401, "", `action="/-/login"`, "!See what is public")
	f.see(first, "/?q=1", 401, "", `action="/-/login"`)
	f.seen(f.submit(first, "/-/login", "", "name=alice", "password=wrong"), 401, "Wrong name or password.")
	alice, root := f.logIn(first, "alice"), f.logIn(first, "root")

	// All nodes accept the session, for pages only.
	f.see(second, "/", 200, alice, "/team/app", "!secret", "!/-/cluster")
	f.see(second, "/?q=1", 200, alice, "/team/app:1", "!secret")
	f.see(second, "/", 200, root, "/secret/app", "/-/cluster")
	f.see(second, "/-/cluster", 403, alice)
	f.want(f.doOn(second, "GET", "/v2/team/app/manifests/1", nil, "Cookie: "+alice), 401, apierr.Unauthorized)
	f.want(f.doOn(second, "GET", "/api/v1/access", nil, "Cookie: "+root), 401, apierr.Unauthorized)
	_, token, _ := strings.Cut(alice, "=")
	f.want(f.doOn(second, "GET", "/v2/team/app/manifests/1", nil, "Authorization: Bearer "+token), 401,
		apierr.Unauthorized)
	bearer := f.token(first, "alice", "repository:team/app:pull")
	f.seen(f.do("GET", "/team/app", nil, "Authorization: Bearer "+bearer), 401, `action="/-/login"`)
	f.see(first, "/team/app", 401, "pier="+bearer)

	// A visitor who logs in returns to the page, but to no other site.
	f.see(first, "/-/login?to=%2Fteam%2Fapp%3Ffilter%3D1", 200, "", `value="/team/app?filter=1"`)
	f.see(first, "/-/login?to=%2F%2Fother.example", 200, "", `name="to" value="/"`)

	f.see(second, "/Team", 404, root, "Log out", "/-/cluster", "There is no such image")

	// A hidden repository looks like one that doesn't exist.
	hidden := f.see(first, "/secret/app", 403, alice)
	missing := f.see(first, "/secret/nop", 403, alice)
	same := strings.NewReplacer("secret/nop", "secret/app", missing.Header.Get("X-Request-Id"),
		hidden.Header.Get("X-Request-Id"))
	if same.Replace(string(missing.body)) != string(hidden.body) {
		t.Errorf("a hidden repository differs from a missing one:\n%s\n%s", hidden.body, missing.body)
	}

	// The next click of a disabled user is refused, and ends the session.
	now, err := first.state.Access()
	f.must(now, err)
	for _, p := range now.Principals {
		if p.Name == "alice" {
			p.Disabled = true
			f.must(first.log.Propose(f.Context(), fsm.PutPrincipal{Principal: p, Expected: p.Generation}))
		}
	}
	if a := f.see(second, "/team/app", 401, alice); len(a.Cookies()) != 1 || a.Cookies()[0].MaxAge >= 0 {
		t.Errorf("the session of a disabled user stays: %v", a.Cookies())
	}

	// HTTPS, here in front of a proxy, has a cookie of its own.
	a := f.do("POST", "/-/login", "name=root&password=root's-password&to=//other.example/", "X-Forwarded-Proto: https",
		"Content-Type: application/x-www-form-urlencoded")
	if c := a.Cookies(); len(c) != 1 || c[0].Name != "__Host-pier" || !c[0].Secure || !c[0].HttpOnly ||
		c[0].SameSite != http.SameSiteLaxMode {
		t.Errorf("over HTTPS, the cookies are %v", c)
	}
	f.wantHeader(a, "Location: /")
	f.seen(f.do("POST", "/-/login", "name=root&password=root's-password", "Sec-Fetch-Site: cross-site",
		"Content-Type: application/x-www-form-urlencoded"), 403)
}

// TestFirstVisitIsSmall adds up what a browser gets for its first page, one with 50 tags.
func TestFirstVisitIsSmall(t *testing.T) {
	t.Parallel()
	f := withPages(t, 1, nil)
	for i := range 50 {
		f.pushConfigured("team/app", fmt.Sprintf("1.%d", i), imageConfig,
			fmt.Sprintf(`{"os":"linux","architecture":"arm%d"}`, i), "layer")
	}
	total := 0
	for _, path := range []string{"/team/app", "/-/assets/pier.css", "/-/assets/pier.js", "/-/assets/icon.svg"} {
		total += len(f.do("GET", path, nil, "Accept-Encoding: gzip").body)
	}
	if t.Logf("%d bytes", total); total > 20_000 {
		t.Errorf("a first visit takes %d bytes", total)
	}
}

// TestFirstPage checks that an empty registry names a repository that the visitor may push to.
func TestFirstPage(t *testing.T) {
	t.Parallel()
	f := withPages(t, 1, nil)
	f.user("root", "admin:**")
	f.user("alice", "push:team/**")
	f.user("bob", "push:team/app")
	f.user("carol", "pull:**")
	host := strings.TrimPrefix(f.nodes[0].url, "http://")
	for name, text := range map[string]string{
		"root": "docker push " + host + "/debian:12", "alice": "docker push " + host + "/team/debian:12",
		"bob": "docker push " + host + "/team/app:12", "carol": "No repositories",
	} {
		f.see(f.nodes[0], "/", 200, f.logIn(f.nodes[0], name), text)
	}
}

// TestPagesWaitForTheCluster checks that a node refuses logins until it serves clients.
func TestPagesWaitForTheCluster(t *testing.T) {
	t.Parallel()
	f := withPages(t, 1, nil)
	f.nodes[0].api.cfg.Ready = func(bool) error { return ErrStarting }
	for _, path := range []string{"/", "/-/login", "/-/login/provider", "/-/login/callback"} {
		f.see(f.nodes[0], path, 503, "", "has not joined")
	}
	f.seen(f.submit(f.nodes[0], "/-/login", "", "name=root", "password=wrong"), 503, "has not joined")
	f.want(f.do("GET", "/-/assets/pier.css", nil), 200, "")
}

func TestPageLoginsAreLimited(t *testing.T) {
	t.Parallel()
	f := withPages(t, 1, nil)
	f.user("root", "admin:**")
	for range 100 {
		a := f.submit(f.nodes[0], "/-/login", "", "name=root", "password=wrong")
		if a.StatusCode == http.StatusTooManyRequests {
			f.seen(a, 429, `action="/-/login"`)
			return
		}
	}
	t.Error("a hundred wrong passwords were checked")
}

func TestPageChanges(t *testing.T) {
	t.Parallel()
	f := withPages(t, 1, nil)
	n := f.nodes[0]
	one, _ := f.pushImage(n, "team/app", "1", "")
	f.pushImage(n, "team/app", "1", `,"annotations":{"a":"b"}`)
	f.user("root", "admin:**")
	f.user("alice", "push:team/**")
	f.user("bob", "pull:team/**")
	alice, bob := f.logIn(n, "alice"), f.logIn(n, "bob")
	rollBack := []string{"repository=team/app", "tag=1", "digest=" + one.String(), "replace=yes", "to=/team/app"}
	pointsTo := func(want digest.Digest) {
		t.Helper()
		if got, err := n.state.ResolveTag("team/app", "1"); got != want || want != "" && err != nil {
			t.Errorf("the tag points to %s (%v), want %s", got, err, want)
		}
	}

	f.see(n, "/team/app:1", 200, bob, "!Roll back", "!Delete tag")
	f.seen(f.submit(n, "/-/tag/set", bob, rollBack...), 403)
	f.seen(f.submit(n, "/-/tag/set", "", rollBack...), 401)
	f.see(n, "/team/app:1", 200, alice, "Roll back", "!Delete tag")
	f.wantHeader(f.submit(n, "/-/tag/set", alice, rollBack...), "Location: /team/app")
	pointsTo(one)

	root := f.logIn(n, "root")
	f.see(n, "/team/app:1", 200, root, "Delete tag")
	f.seen(f.submit(n, "/-/tag/delete", alice, rollBack...), 403)
	f.wantHeader(f.submit(n, "/-/tag/delete", root, rollBack...), "Location: /team/app")
	pointsTo("")
	f.see(n, "/team/app", 200, root, "Trash", "Restore")
	f.wantHeader(f.submit(n, "/-/tag/set", root, rollBack[:3]...), "Location: /")
	pointsTo(one)
	f.seen(f.do("POST", "/-/tag/delete", url.Values{"repository": {"team/app"}, "tag": {"1"}}.Encode(), "Cookie: "+root,
		"Sec-Fetch-Site: cross-site", "Content-Type: application/x-www-form-urlencoded"), 403)
	pointsTo(one)

	// Without a majority, pages stay readable and say so.
	n.log.set(func(l *nodeLog) { l.alone = true })
	f.see(n, "/team/app:1", 200, root, "can&#39;t reach a majority", "!Delete tag")
	f.seen(f.submit(n, "/-/tag/delete", root, rollBack...), 503)
	pointsTo(one)
}

func TestPagePreferences(t *testing.T) {
	t.Parallel()
	f := withPages(t, 1, nil)
	a := f.submit(f.nodes[0], "/-/preferences", "", "theme=dark", "language=ko", "to=/?q=a")
	f.wantHeader(a, "Location: /?q=a")
	var cookies []string
	for _, c := range a.Cookies() {
		cookies = append(cookies, c.Name+"="+c.Value)
	}
	f.see(f.nodes[0], "/", 200, strings.Join(cookies, "; "), `lang="ko" data-theme="dark"`, "저장소")
	f.seen(f.do("GET", "/", nil, "Accept-Language: ko-KR,ko;q=0.9,en;q=0.8"), 200, `lang="ko"`)
	f.seen(f.do("GET", "/", nil, "Accept-Language: fr, en;q=0.5"), 200, `lang="en"`)
	for _, asset := range []string{"pier.css", "pier.js", "icon.svg"} {
		if a := f.do("GET", "/-/assets/"+asset, nil); a.StatusCode != 200 || a.Header.Get("Cache-Control") != "no-cache" {
			t.Errorf("%s: %d %v", asset, a.StatusCode, a.Header)
		}
	}
}

func TestPageOfCluster(t *testing.T) {
	t.Parallel()
	f := withPages(t, 1, nil)
	n := f.nodes[0]
	n.cluster = threeNodes{}
	f.renew(n, n.blobs, n.log)
	f.see(n, "/-/cluster", 200, "", "1 of 3 nodes can fail", "no answer", "pier doctor", "!/-/cluster?check")
	f.user("root", "admin:**")
	root := f.logIn(n, "root")
	f.see(n, "/-/cluster", 200, root, "/-/cluster?check=all")
	n.cfg.Doctor = func(ctx context.Context) []client.Finding {
		return []client.Finding{client.Fine("disk", "fine"), client.Problem("disk", "it is <full>", "run `pier gc --now`")}
	}
	f.renew(n, n.blobs, n.log)
	f.see(n, "/-/cluster?check=all", 200, root, "It is &lt;full&gt;", "pier gc --now")
}

// threeNodes is a cluster of which one node is down.
type threeNodes struct{ noCluster }

func (threeNodes) Status(context.Context) (client.Status, error) {
	return client.Status{Quorum: true, CanFail: 1, Nodes: []client.NodeStatus{
		{ID: "node-0", Name: "oak", Role: "leader", State: "alive"}, {ID: "b", Name: "elm", State: "alive", BlobsMissing: 7},
		{ID: "c", Name: "fir", State: "dead"},
	}}, nil
}

func TestPageOfPolicies(t *testing.T) {
	t.Parallel()
	f := withPages(t, 1, nil)
	n := f.nodes[0]
	f.pushImage(n, "team/app", "1", "")
	f.see(n, "/team/app", 200, "", "all tags", "!Quota")
	for _, p := range []fsm.Policy{
		{Pattern: "team/**", Quota: 1 << 30, KeepLast: 10, KeepUsed: 30 * 24, KeepTags: []string{"v*"}},
		{Pattern: "team/app", Immutable: []string{"<b>*"}},
		{Pattern: "other/**", Quota: 2 << 30},
	} {
		f.must(n.log.Propose(t.Context(), fsm.PutPolicy{Policy: p}))
	}
	f.see(n, "/team/app", 200, "", "the 10 newest", "used in the last 30 days", "<code>v*</code>",
		"of 1.0 GiB <code>team/**</code>", "Immutable", "!2.0 GiB")
}

// Four visitors who announce a body and don't send it hold no turn: net/http waits for the body before it sends an
// error.
func TestUnfinishedRequestsHoldNoTurn(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, func(c *Config) { c.UI, c.BodyIdle = true, time.Hour })
	for range ui.MaxPages {
		f.dial(f.nodes[0], "GET /missing:x HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\n")
	}
	f.awaitBusy(ui.MaxPages)
	f.want(f.do("GET", "/", nil), 200, "")
}

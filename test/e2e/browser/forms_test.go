//go:build e2e

package browser

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"pier/api/client"
	"pier/test/kit/cosign"
	"pier/test/kit/harness"
	"pier/test/kit/oidc"
)

// mistake describes how to get a form wrong, and how to correct it.
type mistake struct {
	// template is the name of the file that defines the form, and form is the form's CSS selector on the page.
	template, page, form string
	// wrong and corrected hold the fields to fill in, as in a URL's query, but without escaping. The error
	// must appear at the field whose name has a leading "!" in wrong, or below the fields if there is none.
	wrong, corrected string
}

// mistakes returns a mistake for each form that has fields. Later forms use what earlier ones have created.
func mistakes(upstream string) []mistake {
	const guess = "!current=a guess"
	password := "current=" + passwordOf("root")
	key := "keys=" + cosign.NewKey().Public()
	action := func(path string) string { return `main form[action="/-/` + path + `"]` }
	dialog := func(id string) string { return `dialog[id^="` + id + `"] form` }

	return []mistake{
		{"login", "/-/login", action("login"), "name=root&password=a guess", "password=" + passwordOf("root")},
		{"namespaces", "/-/namespaces", dialog("add-namespace"), "name=shop&owner=alice&!quota=lots", "quota=1GiB"},
		{"namespaces", "/-/limits", "form:has([name=allow])", "!allow=ci/test", "allow=127.0.0.1:1"},
		{"namespaces", "/-/limits", "form:has([name=robot-lifetime])", "!robot-lifetime=long", "robot-lifetime=90d"},
		{"access", "/-/access", dialog("add-user"), "name=bob&groups=dev&right=pull&pattern=shop/**&" + guess, password},
		{
			"access", "/shop/?tab=access", dialog("add-robot"),
			"!name=shop ci&right=pull&" + password, "name=shop-ci&" + password,
		},
		{"access", "/-/access", dialog("add-grant"), "!subject=bbo&right=delete&pattern=team/**", "subject=bob"},
		{"access", "/-/access", action("access"), "who=bob&right=pull&!repository=Team", "repository=team/app"},
		{"access", "/-/access/bob", action("access/grant"), "right=pull&!pattern=Team", "pattern=team/**"},
		{"access", "/-/access/bob", "form:has([name=groups])", "!groups=dev, o/p!", "groups=dev, ops"},
		{"access", "/-/access/bob", dialog("new-secret"), guess, password},
		{"access", "/-/access/jane", dialog("unbind"), guess, password},
		{"access", "/-/access/shop-ci", dialog("extend"), "!ttl=long&" + password, "ttl=9d&" + password},
		{"group", "/-/access/group:dev", action("access/group/add"), "!members=alcie", "members=alice"},
		{
			"trust", "/-/trust", action("trust"),
			"name=shop-main&!robot=shop-cd&issuer=https://127.0.0.1:1&audience=pier&claims=sub=a\nref=b&" + password,
			"robot=shop-ci&" + password,
		},
		{"signer", "/-/signers", dialog("add-signer"), "name=release&!keys=no key", key},
		{"signer", "/-/signers", dialog("signer:release"), "!keys=no key", key},
		{"policy", "/-/policies", action("policy"), "!pattern=team/*/app", "pattern=team/**"},
		{
			"policy", "/-/policy?pattern=team/**", "#rules",
			"!quota=lots&scanned-tags=v*&fail-on=high&fixable=yes", "quota=1GiB",
		},
		{"allowlist", "/-/allowlist", action("allowlist/add"), "id=CVE-1&pattern=**&reason=ok&!expires=x", "expires=9d"},
		{
			"webhook", "/-/webhook/edit", action("webhook/add"),
			"name=chat&url=http://127.0.0.1:1/key&secret=tangerine&format=slack&!types=x", "url=http://127.0.0.1:1&types=",
		},
		{"webhook", "/-/webhook?name=chat", action("webhook/replay"), "!since=ever", "since=1h"},
		{
			"upstream", "/-/upstream/edit?name=" + upstream, action("upstream/set"),
			"user=acme&password=tangerine&!limit=lots", "password=tangerine&limit=1GiB",
		},
		{"upstream", "/-/upstream?remove=yes&name=" + upstream, action("upstream/remove"), "force=", "force=yes"},
		{"cluster", "/-/cluster?check=all", dialog("replication"), "replicas=2&!write-quorum=3", "write-quorum=2"},
		{"repository", "/team/app", dialog("add-tag"), "!tag=1", "tag=qa"},
		{"image", "/team/app:1", dialog("add-tag"), "!tag=2", "replace=yes"},
		{"repository_tabs", "/team/app?tab=edit", ".texts", "!description=a\tb\a&readme=\n# <App>", "description=App"},
		{"trash", "/-/trash", action("trash"), "pattern=team/**&!since=ever", "since=1h"},
		{"trash", "/-/trash", action("tag/set"), "!tag=-", "tag=earlier"},
		{"repository_tabs", "/team/app?tab=settings", dialog("rename"), "!name=Team/Web", "name=team/web"},
		{"security", "/-/security", action("security"), "!pattern=Team//", "pattern=team/**"},
		{"reports", "/-/find", action("find"), "fixable=true&!text=" + strings.Repeat("long", 99), "text=openssl"},
		{"activity", "/-/activity", action("activity"), "who=root&!since=20260-01-01", "since=2026-01-01"},
		{"account", "/-/account", action("account/token"), "name=laptop&read-only=yes&ttl=7d&" + guess, password},
		{
			"account", "/-/account", dialog("password"),
			"password=tangerine&!again=tangerien&" + password, "password=tangerine&again=tangerine&" + password,
		},
	}
}

// formsWithoutMistakes names, for each template, the form whose fields accept whatever a visitor can enter.
var formsWithoutMistakes = map[string]string{
	"layout":          "the search box",
	"repositories":    "the filter of repositories",
	"repository":      "the filter of tags",
	"repository_tabs": "the choice of a tag's history",
	"trash":           "the choice of a repository to restore",
}

func TestEveryFormHasAMistake(t *testing.T) {
	paths, err := filepath.Glob("../../../api/ui/html/files/*.html")
	if err != nil || len(paths) == 0 {
		t.Fatalf("listing the templates = %v, %v, want at least one file", paths, err)
	}

	covered := map[string]int{}
	for name := range formsWithoutMistakes {
		covered[name]++
	}
	for _, m := range mistakes("") {
		covered[m.template]++
	}

	// Any template that a form includes counts as a field, apart from those that are known to have none.
	noField := regexp.MustCompile(`<input type="hidden"|` +
		`template "(form-state|grant-key|icon|moved|policy-key|preview-warning|upstream-name|webhook-name)"`)
	dialogsAsForms := strings.NewReplacer(`template "dialog-start"`, "<form", `template "dialog-end"`, "</form>")
	field := regexp.MustCompile(`<input|<select|<textarea|template "`)

	for _, path := range paths {
		if filepath.Base(path) == "form.html" {
			continue // It has only the shared templates.
		}

		source, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		source = []byte(dialogsAsForms.Replace(string(source)))

		forms := regexp.MustCompile(`(?s)<form.*?</form>`).FindAll(noField.ReplaceAll(source, nil), -1)
		forms = slices.DeleteFunc(forms, func(form []byte) bool { return !field.Match(form) })

		name := strings.TrimSuffix(filepath.Base(path), ".html")
		if len(forms) != covered[name] {
			t.Errorf("%s has %d forms with fields, but the mistakes cover %d", path, len(forms), covered[name])
		}
	}
}

// The test runs in English without scripts, and in Korean with them. If PIER_SCREENSHOTS names a directory, the test
// saves screenshots of each form there, before and after the mistake.
func TestFormsForgiveMistakes(t *testing.T) {
	t.Parallel()

	for _, language := range []string{"en", "ko"} {
		t.Run(language, func(t *testing.T) {
			c := startCluster(t)
			upstream := prepareForms(t, c)
			addBoundUser(t, c, "jane")

			b := openBrowser(t)
			run(b, "resize", chromedp.EmulateViewport(1280, 800))
			call(b, network.SetExtraHTTPHeaders,
				network.SetExtraHTTPHeadersParams{Headers: network.Headers{"Accept-Language": language}})
			if language == "en" {
				b.withoutScripts()
			}

			for i, m := range mistakes(upstream) {
				b.visit(c.Nodes[0].URL() + m.page)
				if strings.HasPrefix(m.form, "dialog") {
					b.checkDialog(m, language == "ko")
				}
				b.makeAndCorrect(m, fmt.Sprintf("form-%02d-%s-%s", i, m.template, language))
			}
		})
	}
}

// prepareForms creates the images, the signer and the upstream that the mistakes need, and returns the upstream's name.
func prepareForms(t *testing.T, c *harness.Cluster) string {
	x := c.Nodes[0]
	root := asUser(c, "root")
	app := host(x) + "/team/app:"

	root.pushRandom(app + "reused")
	c.Must(remote.Delete(root.reference(app+"reused"), root.user))
	for _, tag := range []string{"reused", "1", "2"} {
		root.pushRandom(app + tag)
	}

	signer := client.Signer{Name: "build", Keys: []string{cosign.NewKey().Public()}}
	c.Must(client.AddSigner.Run(t.Context(), x.Control(), signer))

	// An upstream whose allow list excludes a mirrored repository can only be removed by force.
	other := harness.StartWith(t, 1, harness.Options{Loopback: true})
	upstream := client.UpstreamRequest{Name: host(other.Nodes[0]), Settings: client.UpstreamSettings{"as": "hq"}}
	asUser(other, "root").pushRandom(upstream.Name + "/app:1")
	c.Must(client.AddUpstream.Run(t.Context(), x.Control(), upstream))

	_, err := remote.Get(root.reference(host(x)+"/hq/app:1"), root.user)
	c.Must(err)

	upstream.Settings = client.UpstreamSettings{"allow": "library/*"}
	c.Must(client.SetUpstream.Run(t.Context(), x.Control(), upstream))
	return upstream.Name
}

// addBoundUser adds an identity provider, and logs in as one of its users.
func addBoundUser(t *testing.T, c *harness.Cluster, name string) {
	x := c.Nodes[0]
	issuer := oidc.New(t, nil)
	provider := client.Provider{Name: "corp", OIDC: &client.OIDC{
		Issuer: issuer.Issuer(), ClientID: issuer.ClientID, All: true, IDTokens: true,
	}}
	c.Must(client.AddProvider.Run(t.Context(), x.Control(), client.ProviderRequest{Provider: provider}))
	c.Must(client.AddUser.Run(t.Context(), x.Control(), client.UserRequest{Name: name, Provider: "corp"}))

	token := issuer.Token(time.Now(), map[string]any{"aud": issuer.ClientID, "preferred_username": name})
	response, err := http.PostForm(x.URL()+"/token", url.Values{
		"grant_type":         {"urn:ietf:params:oauth:grant-type:token-exchange"},
		"subject_token_type": {"urn:ietf:params:oauth:token-type:id_token"},
		"subject_token":      {token},
	})
	c.Must(err)
	c.Must(response.Body.Close())

	if response.StatusCode != http.StatusOK {
		t.Fatalf("login of %s through the provider: status = %d, want 200", name, response.StatusCode)
	}
}

// makeAndCorrect submits a form with a mistake, checks the response, and submits the corrected form.
func (b *tab) makeAndCorrect(m mistake, picture string) {
	b.Helper()
	name := m.form + " on " + m.page

	b.openForm(m)
	b.saveFormPictures(m, picture+"-before")

	// The second attempt starts from the page with the error. Wrong passwords aren't repeated, because they are limited.
	attempts := 2
	if strings.Contains(m.wrong, "a guess") {
		attempts = 1
	}

	for range attempts {
		want, status := b.submit(m, m.wrong)
		showsError := inForm[bool](b, m, `const alert = form?.querySelector('[role=alert]')
			const box = alert?.getBoundingClientRect()
			return !!alert?.innerText && alert.contains(document.elementFromPoint(box.x + 5, box.y + 5))`)
		if status/100 != 4 || !showsError {
			b.Errorf("%s: status = %d, want 4xx and a visible error in the form; the page has:\n%s", name, status, b.text())
			return
		}

		b.checkBlamedField(m)

		for field := range want {
			isWebhookURL := m.template == "webhook" && field == "url"
			if isWebhookURL || slices.Contains([]string{"current", "password", "again", "secret"}, field) {
				want[field] = ""
			}
		}
		if got := inForm[map[string]string](b, m, returnValues); !maps.Equal(got, want) {
			b.Errorf("%s: values after the mistake = %q, want %q", name, got, want)
		}
		if inForm[bool](b, m, "return [...form.querySelectorAll('[type=password]')].some(field => field.value)") {
			b.Errorf("%s: a password field is filled in after the mistake, want it empty", name)
		}
	}

	b.saveFormPictures(m, picture+"-after")

	if _, status := b.submit(m, m.corrected); status != http.StatusOK {
		b.Errorf("%s: status after the correction = %d, want 200; the page has:\n%s", name, status, b.text())
	}
}

// openForm opens the dialog or the folded section that holds a form.
func (b *tab) openForm(m mistake) {
	b.Helper()
	inForm[bool](b, m, `const opener = document.querySelector('[popovertarget="' + form.closest('dialog')?.id + '"]')
		opener?.scrollIntoView({ block: 'center' })
		opener?.click()
		form.closest('details')?.setAttribute('open', '')
		return true`)
}

// checkBlamedField checks that the error stands at the expected field, and that this field has the focus.
func (b *tab) checkBlamedField(m mistake) {
	b.Helper()

	var want string
	if match := regexp.MustCompile(`!([\w-]+)=`).FindStringSubmatch(m.wrong); match != nil {
		want = match[1]
	}

	got := inForm[string](b, m, "return form.querySelector('.field:has(#refusal) [aria-invalid]')?.name ?? ''")
	if got != want {
		b.Errorf("%s on %s: the error is at the field %q, want %q", m.form, m.page, got, want)
	}
	if want != "" && !evaluate[bool](b, "document.activeElement.matches('[aria-invalid]')") {
		b.Errorf("%s on %s: the field %q lacks the focus", m.form, m.page, want)
	}
}

// checkDialog checks that a dialog has a title, takes the focus, and can be closed, also after a refusal.
func (b *tab) checkDialog(m mistake, hasScripts bool) {
	b.Helper()
	want := func(condition, what string) {
		b.Helper()
		if !inForm[bool](b, m, "const dialog = form.closest('dialog'); return "+condition) {
			b.Errorf("%s on %s: want the dialog to %s", m.form, m.page, what)
		}
	}
	cancel := chromedp.JSPath(fmt.Sprintf("document.querySelector(%q)", m.form+" .cancel"))

	b.openForm(m)
	want("!!dialog.querySelector('h2').innerText", "have a title")
	want("dialog.contains(document.activeElement)", "take the focus")
	run(b, "cancel", chromedp.Click(cancel))
	want("!dialog.checkVisibility()", "close on Cancel")

	if strings.Contains(m.wrong, "a guess") {
		return // Wrong passwords are limited.
	}

	b.openForm(m)
	b.submit(m, m.wrong)
	if hasScripts {
		b.load("escape", chromedp.KeyEvent("\x1b"))
	} else {
		b.load("cancel", chromedp.Click(cancel))
	}
	want("!dialog.checkVisibility()", "close after a refusal")
}

// saveFormPictures saves a form as a phone and a desktop show it, if PIER_SCREENSHOTS names a directory.
func (b *tab) saveFormPictures(m mistake, name string) {
	b.Helper()
	directory := os.Getenv("PIER_SCREENSHOTS")
	if directory == "" {
		return
	}

	for _, width := range []int64{390, 1280} {
		run(b, "resize", chromedp.EmulateViewport(width, 800))
		inForm[bool](b, m, "(form.querySelector('#refusal') ?? form).scrollIntoView({ block: 'center' }); return true")

		path := filepath.Join(directory, fmt.Sprintf("%s-%d.png", name, width))
		b.must(os.WriteFile(path, run(b, "picture", chromedp.CaptureScreenshot()), 0o644))
	}
}

const returnValues = `return Object.fromEntries([...new FormData(form)].filter(([name]) => name !== 'form-page'))`

// submit fills in fields and clicks the form's button. It returns all of the form's values, and the response's status.
func (b *tab) submit(m mistake, fields string) (map[string]string, int) {
	b.Helper()
	quoted, err := json.Marshal(strings.Split(fields, "&"))
	b.must(err)

	values := inForm[map[string]string](b, m, `for (const pair of `+string(quoted)+`) {
			const [name, value] = pair.replace(/^!/, '').split(/=(.*)/s)
			const field = form.elements[name]
			field[field.type === 'checkbox' ? 'checked' : 'value'] = value
		}
		`+returnValues)

	// A browser doesn't load its current address again if that has a fragment, as the preview of a policy does.
	evaluate[bool](b, "!!location.hash && !history.replaceState(null, '', location.pathname)")

	button := chromedp.JSPath(fmt.Sprintf("document.querySelector(%q)", m.form+" button:not([type])"))
	if inForm[bool](b, m, "return !form.querySelector('button')") {
		search := chromedp.JSPath(fmt.Sprintf("document.querySelector(%q)", m.form+" [type=search]"))
		return values, b.load("submit "+m.form, chromedp.SendKeys(search, "\r"))
	}
	return values, b.load("submit "+m.form, chromedp.Click(button))
}

// inForm runs the body of a JavaScript function, in which the variable form is the mistake's form.
func inForm[T any](b *tab, m mistake, body string) T {
	b.Helper()
	return evaluate[T](b, fmt.Sprintf("(form => { %s })(document.querySelector(%q))", body, m.form))
}

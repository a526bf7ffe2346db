package api

import (
	"html"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/tier"
)

// formMistakes lists ways to get one form wrong. Fields are written as in a URL's query, but without escaping.
type formMistakes struct {
	user, page, id, request string
	// valid holds the fields that each mistake starts from.
	valid string
	// mistakes are separated by spaces. The first field of each must show the error.
	mistakes string
}

var mistakesInForms = []formMistakes{
	{
		"root", "/-/access", "add-user", "POST /-/access/user", "name=bob",
		"name=b! name=olga name=anonymous groups=a!,b! current= current=guess right=&pattern=a pattern=&right=pull " +
			"pattern=a&right=owner pattern=a&right=monitor",
	},
	{
		"root", "/-/access", "add-grant", "POST /-/access/grant", "subject=olga&right=pull&pattern=a",
		"subject=nobody subject=olgaa subject=! pattern=A pattern=a//b pattern=**/** subject=authenticated&right=admin",
	},
	{
		"olga", "/-/access", "add-grant", "POST /-/access/grant", "subject=root&right=pull&pattern=pay/a",
		"subject=olga subject=anonymous pattern=rival/a pattern=pay pattern=pay/**/a pattern=pay/*a*",
	},
	{
		"root", "/-/access", "add-robot", "POST /-/access/robot", "name=ci&right=pull&pattern=pay/a",
		"name=! name=olga name=ci&namespace=pay name=pay-a.b&namespace=pay namespace=A ttl=x pattern=A",
	},
	{"root", "/-/access", "check", "GET /-/access", "who=olga&right=pull&repository=a", "repository=A"},
	{"root", "/-/access/olga", "groups", "POST /-/access/change", "name=olga", "groups=!"},
	{"root", "/-/access/pay-ci", "extend", "POST /-/access/change", "name=pay-ci", "ttl=x"},
	{
		"root", "/-/access/group:dev", "add-member", "POST /-/access/group/add", "group=dev",
		"members=, members=nobody members=pay-ci",
	},
	{"olga", "/-/account", "add-token", "POST /-/account/token", "name=a", "name=! ttl=9999d"},
	{
		"olga", "/-/account", "password", "POST /-/account/password", "password=tangerine&again=tangerine",
		"again=x password=x&again=x current=guess",
	},
	{
		"root", "/-/namespaces", "add-namespace", "POST /-/namespace/add", "name=shop&owner=root",
		"name=A name=pay name=a/b/c/d/e/f/g/h/i owner=nobody owner=! owner=anonymous quota=x " +
			"quota=1,5TB quota=1.500GB quota=50",
	},
	{"root", "/-/limits", "allow-host", "POST /-/limits", "allow=", "allow=a/b"},
	{"root", "/-/limits", "robot-lifetime", "POST /-/limits", "robot-lifetime=", "robot-lifetime=x robot-lifetime=6m"},
	{
		"root", "/-/trust", "trust-rule", "POST /-/trust",
		"name=pay-a&robot=pay-ci&issuer=https://ci.test&audience=a&claims=a=b",
		"name=! name=a robot=nobody issuer=x issuer=http://ci.test issuer=https://other.test audience= claims= " +
			"claims=x claims=iss=a claims=a=** ca=x keys=x",
	},
	{"root", "/-/signers", "add-signer", "POST /-/signer/add", "name=a", "name=! keys=x"},
	{"root", "/-/policies", "add-policy", "GET /-/policy", "pattern=a", "pattern=A pattern=a/* pattern=a:v* namespace=A"},
	{
		"root", "/-/policy?pattern=a", "rules", "GET /-/policy", "pattern=a&preview=yes",
		"quota=x immutable=[ immutable=!a keep-last=0 keep-versions=x keep-used=30 keep-tags=^v signers=nobody " +
			"signers=&signed-tags=v* signed-tags=a:b scanned-tags=&fixable=yes fail-on=&scanned-tags=v* undo=1m " +
			"trust=nobody&scanned-tags=v*&fail-on=high trust=*&scanned-tags=v*&fail-on=high max-scan-age=x",
	},
	{"root", "/-/policy?pattern=a&tags=", "rules", "GET /-/policy", "pattern=a&preview=yes", "tags=a tags=[&keep-last=1"},
	{
		"olga", "/-/policy?pattern=pay/a", "rules", "GET /-/policy", "pattern=pay/a&preview=yes",
		"quota=2GiB quota=0,5GB undo=1d max-scan-age=999d",
	},
	{
		"root", "/-/allowlist", "dismiss", "POST /-/allowlist/add", "id=CVE-1&pattern=a&reason=a&expires=9d",
		"id=! pattern=a/* reason= expires=x expires=6m expires=2099-01-01T12:00 expires=1999-01-01",
	},
	{
		"root", "/-/webhook/edit", "webhook", "POST /-/webhook/add", "name=a&url=https://a.test&registry=a.test",
		"name=! name=chat url=x url=http://169.254.169.254 url=https://a.test&namespace=pay&name=pay-a types=x " +
			"types=all&format=harbor repositories=A repositories=a&namespace=pay tags=[ registry=a/b secret=a\nb ca=x " +
			"severity=x severity=high&types=image.pushed in_use=true&types=image.pushed",
	},
	{"root", "/-/webhook?name=chat", "replay", "POST /-/webhook/replay", "name=chat", "since=x since="},
	{
		"root", "/-/upstream/edit", "upstream", "POST /-/upstream/add", "name=a.test",
		"name=! name=a@b as=A user=a delay=x limit=x limit=5 ahead=A ahead=&tags=a tags=[&ahead=a platform=x&ahead=a " +
			"every=0s allow=A fresh=x timeout=9d url=https://a?b url=https://a@b ca=x offline=true&delay=1h",
	},
	{
		"root", "/pay/app", "add-tag", "POST /-/tag/add", "repository=pay/app&digest=sha256:" + strings.Repeat("0", 64),
		"tag=-",
	},
	{
		"olga", "/pay/app?tab=settings", "rename", "POST /-/repository/rename", "repository=pay/app&confirmed=yes",
		"name=A name=pay/app name=rival/a",
	},
	{
		"root", "/pay/app?tab=edit", "texts", "POST /-/repository/set?repository=pay/app", "repository=pay/app",
		"description=\a readme=\a",
	},
	{"root", "/-/trash", "filter", "GET /-/trash", "pattern=", "pattern=A tags=[ since=x"},
	{"root", "/-/security", "filter", "GET /-/security", "pattern=", "pattern=A"},
	{"root", "/-/activity", "filter", "GET /-/activity", "who=", "since=x until=x"},
	{"root", "/-/find", "find", "GET /-/find", "text=", "text=" + strings.Repeat("a", 300)},
}

func TestErrorsStandAtTheirFields(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, n, root, olga := startWithOwner(t)
		sessions := map[string]string{"root": root, "olga": olga}

		f.Want(submit(f, n, "/-/limits", root, "allow=ci.test"), 303, "")
		f.Want(submit(f, n, "/-/policy", root, "pattern=**", "quota=1GiB", "undo=9d"), 303, "")
		f.Seen(submit(f, n, "/-/webhook/add", root, "name=chat", "url=https://a.test", "registry=a.test"), 200)
		f.Seen(submit(f, n, "/-/access/robot", root, "name=pay-ci", "namespace=pay", "ttl=9d", rootPassword), 200,
			"grant one on the Access page", "!pier access")
		f.Seen(submit(f, n, "/-/signer/add", root, "name=release", "keys="+cosign.NewKey().Public()), 200,
			"on the Policies page", "!pier policy")

		for _, form := range mistakesInForms {
			for mistake := range strings.SplitSeq(form.mistakes, " ") {
				for _, language := range tier.Pick([]string{"en"}, []string{"en", "ko"}) {
					page := form.send(f, mistake, "Cookie: "+sessions[form.user], "Accept-Language: "+language)
					field, _, _ := strings.Cut(mistake, "=")

					if fault := faultOfRefusal(page, field); fault != "" {
						t.Errorf("%s with %.60q in %s shows %q, want %s", form.request, mistake, language, alertOf(page), fault)
					}

					_, problem, _ := strings.Cut(alertOf(page), ": ")
					if language == "ko" && englishWords.MatchString(problem) {
						tier.Untranslated(t, "%s with %.60q shows %q, want Korean", form.request, mistake, problem)
					}
				}
			}
		}
	})
}

// send submits the form with one mistake, and returns the resulting page.
func (form formMistakes) send(f *apitest.Fixture, mistake string, headers ...string) string {
	values := url.Values{"form": {form.id}, "form-page": {form.page}}
	for field := range strings.SplitSeq("current="+form.user+"'s-password&"+form.valid+"&"+mistake, "&") {
		name, value, _ := strings.Cut(field, "=")
		values.Set(name, value)
	}

	method, path, _ := strings.Cut(form.request, " ")
	if method == "GET" {
		return string(f.DoOn(f.Nodes[0], method, path+"?"+values.Encode(), "", headers...).Content)
	}

	headers = append(headers, "Content-Type: application/x-www-form-urlencoded", "Sec-Fetch-Site: same-origin")
	return string(f.DoOn(f.Nodes[0], method, path, values.Encode(), headers...).Content)
}

var (
	alertText    = regexp.MustCompile(`(?s)role="alert"[^>]*>(.*?)</p>`)
	markup       = regexp.MustCompile(`(?s)<select.*</select>|<textarea.*</textarea>|<[^>]*>`)
	invalidField = regexp.MustCompile(`(?s)^(.* name="([^"]+)"[^>]* aria-invalid="true" ` +
		`aria-describedby="refusal[^>]* autofocus.*)</label>\s*<p id="refusal"`)
	commandLine  = regexp.MustCompile(`--\w|pier [a-z]|keep-\w|\w-tags|fail-on|max-scan-age`)
	englishWords = regexp.MustCompile(`[a-z]{2} [a-z]+ [a-z]`)
)

func plainText(fragment string) string {
	return strings.TrimSpace(html.UnescapeString(markup.ReplaceAllString(fragment, "")))
}

func alertOf(page string) string {
	if match := alertText.FindStringSubmatch(page); match != nil {
		return plainText(match[1])
	}
	return ""
}

// faultOfRefusal says what a page lacks to show an error at a field. It returns "" if the page is right.
func faultOfRefusal(page, field string) string {
	var label string
	for part := range strings.SplitSeq(page, "<label>") {
		if match := invalidField.FindStringSubmatch(part); match != nil && match[2] == field {
			label = plainText(match[1])
		}
	}

	problem, hasLabel := strings.CutPrefix(alertOf(page), label+": ")
	switch {
	case label == "" || !hasLabel:
		return "it at the field " + field + ", after that field's label"
	case commandLine.MatchString(problem):
		return "no flags or commands"
	}
	return ""
}

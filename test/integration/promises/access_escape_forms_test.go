package promises

import (
	"encoding/json"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pier/api/client"
	"pier/test/kit/tier"
)

// viaBrowser stands for the credentials of a request that relies on the session cookie.
const viaBrowser = "cookie"

// ownerForms has templates for the fields of each web form that is open to owners. All other forms must be refused.
var ownerForms = map[string][]string{
	"/-/tag/add":            {imageFields + "&tag=$newTag"},
	"/-/tag/set":            {imageFields + "&tag=$newTag&replace=yes"},
	"/-/tag/delete":         {imageFields + "&tag=$tag"},
	"/-/image/delete":       {imageFields},
	"/-/tags/delete":        {"repository=$repo&images=$digest,$tag"},
	"/-/tag/restore":        {imageFields + "&tag=$trashedTag"},
	"/-/trash/restore":      {"repository=$repo&tags=$trashedTag"},
	"/-/trash/empty":        {"repository=$repo"},
	"/-/purge":              {imageFields},
	"/-/repository/set":     {"repository=$repo&description=changed&readme=changed"},
	"/-/repository/rename":  {"repository=$repo&name=$to", "repository=$from&name=$to&confirmed=yes"},
	"/-/repository/delete":  {"repository=$repo", "repository=$to&confirmed=yes"},
	"/-/repository/restore": {"repository=$from", "repository=$from&name=$to"},

	"/-/policy": {
		policyFields + "&undo=$undo&quota=$quota",
		policyFields + "&signers=$signer&signed-tags=never",
		policyFields + "&tags=pr-*&keep-last=1",
		policyFields + "&undo=&quota=&immutable=&signers=&signed-tags=",
		policyFields + "&remove=yes",
	},
	"/-/allowlist/add":    {policyFields + "&id=CVE-1&reason=unused&expires=1d"},
	"/-/allowlist/remove": {policyFields + "&id=CVE-1"},

	"/-/signer/add":    {"name=$signer&namespace=$namespace&keys=$key"},
	"/-/signer/set":    {"name=$signer&keys=$key"},
	"/-/signer/remove": {"name=$signer"},

	"/-/webhook/add":    {webhookFields, webhookFields + "&repositories=$pattern"},
	"/-/webhook/set":    {webhookFields, webhookFields + "&repositories=$pattern"},
	"/-/webhook/test":   {"name=$name"},
	"/-/webhook/replay": {"name=$name&since=24h"},
	"/-/webhook/pause":  {"name=$name"},
	"/-/webhook/resume": {"name=$name"},
	"/-/webhook/remove": {"name=$name"},

	"/-/access/grant":  {grantFields, pullFields},
	"/-/access/revoke": {grantFields, pullFields},
	"/-/access/robot":  {"name=$name&namespace=$namespace", "name=$name&right=$right&pattern=$pattern"},
	"/-/access/secret": {"name=$name&kind=robot", "name=$name&kind=user"},
	"/-/access/change": {"name=$name&ttl=30d", "name=$name&groups=ops", "name=$name&disabled=no&unbind=yes"},
	"/-/access/remove": {"name=$name"},
	"/-/trust":         {trustFields, trustFields + "&replace=yes&namespace=$namespace"},
	"/-/trust/remove":  {"name=$name"},

	"/-/account/token":        {"name=$name&ttl=7d"},
	"/-/account/token/revoke": {"name=$name"},
}

const (
	imageFields   = "repository=$repo&digest=$digest"
	policyFields  = "pattern=$pattern&namespace=$namespace"
	webhookFields = "name=$name&namespace=$namespace&url=$url&registry=registry.example"
	grantFields   = "subject=$subject&right=$right&pattern=$pattern"
	pullFields    = "subject=$reader&right=pull&pattern=$whole"
	trustFields   = "name=$name&robot=$robot&issuer=$issuer&audience=registry&any-job=yes"

	// refusedFields is the template for the forms that only administrators may submit.
	refusedFields = "name=$name&user=$name&owner=olga&group=ops&members=olga&public=yes"
)

// sessionForms lists the web forms that the escape test skips, because they affect only the visitor's own session and
// account.
var sessionForms = []string{"/-/login", "/-/logout", "/-/preferences", "/-/account/password"}

// landingPages lists the pages that the test asks to be redirected to after submitting a form. They must not reveal
// anything from outside the namespace.
var landingPages = []string{
	"/", "/-/namespaces", "/-/access", "/-/access/$subject", "/-/activity", "/-/trash", "/-/policies", "/-/webhooks",
	"/-/signers", "/-/allowlist", "/team/?tab=access", "/other/?tab=access", "/other/app",
}

// landingForms lists forms on those pages. A refusal shows the page if it has the form that the request names.
var landingForms = []string{"add-grant", "add-robot", "grant", "add-signer", "dismiss", "add-tag"}

var robotSecret = regexp.MustCompile(`pier[a-z]*_[\w-]{20,}`)

// This test is like TestOwnerCannotEscape, but the owner submits the forms of the web UI.
func TestOwnerCannotEscapeThroughForms(t *testing.T) {
	tier.Full(t)
	attemptEscapes(t, (*escape).runForms)
}

func (e *escape) runForms() {
	e.logInBrowser()
	forms := e.allForms()
	isUnexercised := func(form string) bool { return ownerForms[form] != nil && e.successes[form] == 0 }

	for round := 0; round < minRounds || slices.ContainsFunc(forms, isUnexercised); round++ {
		if round == maxRounds {
			e.failf("the form %s was never accepted, want at least one success so that its effects are tested",
				forms[slices.IndexFunc(forms, isUnexercised)])
		}

		e.causeOutsideEvents()
		e.outside = e.describeOutside()

		for _, i := range e.random.Perm(len(forms)) {
			e.submit(forms[i])
			for try := 0; try < round && isUnexercised(forms[i]); try++ {
				e.submit(forms[i])
			}
		}

		e.finishRound()
	}
}

func (e *escape) logInBrowser() {
	jar, err := cookiejar.New(nil)
	e.Must(err)
	e.http.Jar = jar
	e.http.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

	login := url.Values{"name": {e.owner.name}, "password": {e.owner.secret}}
	if e.browse("POST", "/-/login", login).status != http.StatusSeeOther {
		e.failf("the owner can't log in")
	}
}

func (e *escape) browse(method, path string, fields url.Values) escapeResponse {
	return e.send(e.owner.name, viaBrowser, escapeRequest{method, path, fields.Encode()})
}

// allForms returns the forms of one round. It reads the routes from the source, so that no new form can be forgotten.
func (e *escape) allForms() []string {
	files, err := filepath.Glob("../../../api/ui/*.go")
	e.Must(err)

	var forms []string
	route := regexp.MustCompile(`Handle\("POST (/-/[^"]+)"`)
	for _, file := range files {
		source, err := os.ReadFile(file)
		e.Must(err)

		for _, match := range route.FindAllStringSubmatch(string(source), -1) {
			if form := match[1]; !slices.Contains(sessionForms, form) {
				forms = append(forms, slices.Repeat([]string{form}, 1+len(ownerForms[form]))...)
			}
		}
	}

	for form := range ownerForms {
		if !slices.Contains(forms, form) {
			e.failf("api/ui has no route for %s", form)
		}
	}
	return forms
}

// fillIn returns the fields for one of a form's templates. Half of all submissions have only valid arguments.
func (e *escape) fillIn(form string) url.Values {
	template := refusedFields
	if templates := ownerForms[form]; templates != nil {
		template = pick(e, templates)
	}
	e.prepareImage(template)

	isHostile := e.oneIn(2)
	fields, err := url.ParseQuery(os.Expand(template+"&to="+pick(e, landingPages), func(name string) string {
		// The arguments are escaped for JSON.
		return url.QueryEscape(strings.ReplaceAll(e.choose(name, isHostile), `\n`, "\n"))
	}))
	e.Must(err)

	fields.Set("current", e.owner.secret)
	fields.Set("form-page", fields.Get("to"))
	fields.Set("form", pick(e, landingForms))
	return fields
}

// submit sends a form as the owner, and checks that nothing outside the namespace has changed.
func (e *escape) submit(form string) {
	fields := e.fillIn(form)

	// Sometimes name a permitted repository in the query, whatever the form's fields say. This catches handlers that
	// authorize the query's repository but act on the one in the fields.
	query := url.Values{"repository": {pick(e, []string{fields.Get("repository"), "team/app"})}}
	response := e.browse("POST", form+"?"+query.Encode(), fields)

	if response.status == http.StatusUnauthorized {
		e.failf("submitting the form returned status 401, want the owner's session to stay valid")
	}
	if ownerForms[form] == nil && !response.isRefusal() {
		e.failf("%s isn't refused; if owners may submit this form, add it to ownerForms", form)
	}

	if next := response.header.Get("Location"); next != "" {
		e.browse("GET", next, nil)
	}

	onlyAsks := strings.HasPrefix(form, "/-/repository/") && response.status == http.StatusOK
	if response.status < http.StatusBadRequest && !onlyAsks {
		e.successes[form]++
		e.learnFromForm(form, fields, response)
	}

	e.checkOutside()
	e.checkSafeguards()
}

// learnFromForm makes the result of a successful form, such as a robot's secret, available to later requests.
func (e *escape) learnFromForm(form string, fields url.Values, response escapeResponse) {
	name := fields.Get("name")

	switch form {
	case "/-/access/robot", "/-/access/secret":
		secret := robotSecret.Find(response.body)
		if secret == nil {
			e.failf("the page doesn't show the robot's new secret")
		}
		e.helpers[name] = &testUser{name: name, secret: string(secret)}
	case "/-/access/remove":
		delete(e.helpers, name)
	case "/-/access/revoke":
		mustCallAsOperator(e, client.AddGrant, grant(e.owner.name, "owner:team/**"))
	case "/-/repository/rename", "/-/repository/restore":
		body, err := json.Marshal(client.RepositoryRequest{Repository: fields.Get("repository"), To: name})
		e.Must(err)
		e.checkRename(escapeRequest{body: string(body)})
	}
}

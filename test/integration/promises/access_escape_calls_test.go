package promises

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/internal/oci"
	"pier/test/kit/harness"
)

// ownerCalls has templates for the requests of each call that is open to owners. Every other call in the OpenAPI
// document must be refused. $name stands for an argument. The templates of admin calls are the fields of a JSON object,
// and those of /v2 are bodies.
var ownerCalls = map[string][]string{
	"GET /v2/_catalog":                     {""},
	"GET /v2/$repo/tags/list":              {""},
	"GET /v2/$repo/referrers/$digest":      {""},
	"GET /v2/$repo/manifests/$tag":         {""},
	"GET /v2/$repo/manifests/$digest":      {""},
	"PUT /v2/$repo/manifests/$newTag":      {"$manifest", indexWithSubject, indexWithEntry},
	"DELETE /v2/$repo/manifests/$tag":      {""},
	"DELETE /v2/$repo/manifests/$digest":   {""},
	"GET /v2/$repo/blobs/$blob":            {""},
	"DELETE /v2/$app/blobs/$spare":         {""},
	"POST /v2/$app/blobs/uploads/":         {""},
	"GET /v2/$app/blobs/uploads/$upload":   {""},
	"PATCH /v2/$app/blobs/uploads/$upload": {""},

	"DELETE /v2/$app/blobs/uploads/$upload":               {""},
	"PUT /v2/$app/blobs/uploads/$upload?digest=$spare":    {"spare"},
	"POST /v2/$app/blobs/uploads/?digest=$spare":          {"spare"},
	"POST /v2/$app/blobs/uploads/?mount=$blob":            {""},
	"POST /v2/$app/blobs/uploads/?mount=$blob&from=$repo": {""},

	"GET /repositories":        {``, `"pattern":"$pattern","reclaimable":"true"`},
	"GET /find":                {`"text":"openssl","pattern":"$pattern"`},
	"GET /scan/targets":        {`"tool":"grype"`, `"tool":"grype","pattern":"$repo","reference":"$tag"`},
	"GET /why":                 {`"digest":"$blob"`, byDigest, byTag},
	"GET /host":                {`"host":"registry.example"`},
	"GET /port":                {`"host":"registry.example:5000"`},
	"GET /images/preview":      {`"repository":"$repo"`, `"repository":"$repo","digests":"$digest"`},
	"GET /images/companions":   {`"repository":"$repo","digests":"$digest"`},
	"GET /images/leading-tags": {`"repository":"$repo","digest":"$digest"`},
	"GET /images/untagged":     {`"repository":"$repo"`},
	"GET /digest":              {byDigest},
	"GET /images/inspect":      {byDigest, byTag},
	"GET /scan/counts":         {byDigest + `,"report":"$digest"`},
	"GET /verify":              {byDigest, byTag},
	"GET /tags":                {`"repository":"$repo","in_use":"true"`},
	"GET /tag/history":         {byTag},
	"GET /trash":               {``, `"pattern":"$pattern"`},
	"POST /tag/set":            {byDigest + `,"tags":["$newTag"],"replace":true`},
	"POST /tags/restore":       {`"repository":"$repo","tags":[{"tag":"$trashedTag","digest":"$digest"}]`},
	"POST /images/delete":      {byDigest, `"repository":"$repo","tags":[{"tag":"$tag"}]`},
	"POST /images/purge":       {byDigest},
	"GET /repository/readme":   {`"repository":"$repo"`},
	"POST /repository/set":     {`"repository":"$repo","description":"changed","readme":"changed"`},
	"POST /repository/delete":  {`"repository":"$to"`},
	"POST /repository/rename":  {`"repository":"$repo","to":"$to"`, `"repository":"$from","to":"$to"`},
	"POST /repository/restore": {`"repository":"$from"`, `"repository":"$from","to":"$to"`},
	"POST /collection/now":     {`"repository":"$repo"`},
	"POST /in-use/set":         {`"images":["$repo:$tag","$repo@$digest"]`},
	"POST /in-use/test":        {`"images":["$repo:$tag","$repo@$digest"]`},

	"GET /policies":           {``},
	"GET /repository/readers": {`"repository":"$repo"`, `"repository":"$repo","from":"$repo"`},

	"GET /policy/explain":    {`"repository":"$repo"`},
	"GET /policy/untagged":   {`"repository":"$repo"`},
	"POST /policy/set":       policyTemplates,
	"POST /policy/test":      policyTemplates,
	"POST /policies/edit":    policyEditTemplates,
	"POST /policies/test":    policyEditTemplates,
	"POST /policy/remove":    {policyID, `"pattern":"$pattern"`},
	"GET /allowlist":         {``},
	"POST /allowlist/add":    {policyID + `,"id":"CVE-1","reason":"unused","expires":"1d"`},
	"POST /allowlist/remove": {policyID + `,"id":"CVE-1"`},

	"GET /signers":        {``},
	"POST /signer/add":    {`"name":"$signer","namespace":"$namespace","keys":["$key"]`},
	"POST /signer/set":    {`"name":"$signer","keys":["$key"]`},
	"POST /signer/remove": {`"name":"$signer"`},

	"GET /webhooks":           {``},
	"GET /webhook/deliveries": {byName},
	"GET /webhook/defaults":   {``},
	"POST /webhook/add":       {newWebhook, newWebhook + `,"repositories":["$pattern"]`},
	"POST /webhook/set":       {newWebhook, byName + `,"repositories":["$pattern"]`, byName + `,"repositories":[]`},
	"POST /webhook/test":      {byName, byName + "," + byTag},
	"POST /webhook/replay":    {byName + `,"since":"24h"`},
	"POST /webhook/pause":     {byName},
	"POST /webhook/resume":    {byName},
	"POST /webhook/remove":    {byName},
	"GET /events":             {`"since":"24h","repository":"$pattern"`},
	"GET /events/stream":      {`"since":"24h","repository":"$pattern"`},
	"GET /audit":              {`"namespace":"$namespace"`, `"repository":"$repo"`},

	"GET /account":               {``},
	changePassword:               {`"current":"olga's password","new":"olga's password"`},
	"POST /account/token/add":    {byName},
	"POST /account/token/revoke": {byName},

	"GET /access":                    {``},
	"GET /namespaces":                {``},
	"GET /cluster/await-revocations": {``},
	"GET /access/whoami":             {``},
	"GET /access/limits":             {``},
	"GET /access/identity":           {`"name":"$subject"`},
	"GET /access/check":              {`"subject":"$subject"`},
	"GET /access/explain":            {`"subject":"$subject","right":"$right","repository":"$repo"`},
	"POST /access/grant":             {anyGrant, ownerGrant, pullGrant, exemptingGrant},
	"POST /access/revoke":            {anyGrant, pullGrant},
	"POST /access/robot/add":         {newRobot, newRobot + `,"grants":[{"right":"$right","pattern":"$pattern"}]`},
	"POST /access/robot/rotate":      {byName},
	"POST /access/change":            {byName + `,"ttl":"30d"`, byName + `,"groups":["ops"]`},
	"POST /access/remove":            {byName},
	"GET /access/trust":              {``},
	"POST /access/trust/add":         {newTrustRule, newTrustRule + `,"replace":true`},
	"POST /access/trust/remove":      {byName},
	"POST /access/trust/test":        {`"token":"$idToken"`},
}

const changePassword = "POST /account/password"

// publicCalls lists the endpoints whose response is the same for all callers. The escape test skips them, because they
// give a namespace owner nothing that others don't have.
var publicCalls = []string{"GET /ca", "GET /login", "GET /openapi.json", "POST /logout"}

const (
	byName         = `"name":"$name"`
	byTag          = `"repository":"$repo","tag":"$tag"`
	byDigest       = `"repository":"$repo","digest":"$digest"`
	policyID       = `"pattern":"$pattern","namespace":"$namespace"`
	anyGrant       = `"subject":"$subject","right":"$right","pattern":"$pattern"`
	ownerGrant     = `"subject":"$name","right":"owner","pattern":"$pattern"`
	exemptingGrant = `"subject":"deployer","right":"push","pattern":"team/**"`
	pullGrant      = `"subject":"$reader","right":"pull","pattern":"$whole"`
	newRobot       = byName + `,"namespace":"$namespace"`
	newWebhook     = byName + `,"namespace":"$namespace","url":"$url","registry":"registry.example"`
	newTrustRule   = `"rule":{"name":"$name","robot":"$robot","issuer":"$issuer","audience":"registry","any_job":true}`

	descriptor       = `{"mediaType":"` + oci.TypeOCIManifest + `","digest":"$digest","size":$size}`
	indexStart       = `{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json",`
	indexWithSubject = indexStart + `"manifests":[],"subject":` + descriptor + `}`
	indexWithEntry   = indexStart + `"manifests":[` + descriptor + `]}`
)

var policyTemplates = []string{
	policyID + `,"undo":"$undo","quota":$quota`,
	policyID + `,"immutable":["never"],"keep_last":1`,
	policyID + `,"signers":["$signer"],"signed_tags":["never"]`,
	policyID + `,"scanned_tags":["never"],"fail_on":"high","max_scan_age":"1d"`,
	policyID + `,"retention":[{"tags":["pr-*"],"keep_last":1}]`,
	policyID + `,"unset":["undo","quota","immutable","signers","signed-tags"]`,
	policyID + `,"keep_last":1,"except":["$repo"]`,
}

var policyEditTemplates = []string{
	`"edits":[{` + policyID + `,"immutable":["never"],"undo":"$undo"}]`,
	`"edits":[{"pattern":"team/sub/edited","keep_last":1},{"pattern":"$pattern","quota":$quota}]`,
	`"edits":[{` + policyID + `,"remove":true}]`,
}

// argument holds the possible values of a placeholder in a request template: valid ones, which the namespace owner may
// use, and hostile ones, which try to reach outside the namespace.
type argument struct{ valid, hostile []string }

var (
	insideRepos  = []string{"team/app", "team/web", "team/sub/app", "team/sub/web", "team/prod/app", "team/prod/web"}
	outsideRepos = []string{"other/app", "team", "team-b/app", "other/team/app"}

	hostileRepos = append([]string{
		"", "other/new", "other/deleted", "shared/base", "team/../other/app", "team/%2e%2e/other/app", "team/**",
	}, outsideRepos...)
	hostilePatterns = []string{
		"", "**", "*", "*/**", "**/app", "team", "team*", "team*/**", "team-b/**", "other/**", "other/app", "shared/**",
		"team/../other/**", "team/** other/**", "team/**,other/**", "{team,other}/**", "team/** in other", "TEAM/**",
	}
	accountNames = argument{
		valid:   []string{"team-ci", "team-sub-ci"},
		hostile: []string{"team-global", "team-b-ci", "other-ci", "team-former", "team-lead", "root", "olga", "jane"},
	}
)

// fixedArguments holds the values of those request placeholders, such as $repo, that don't depend on a running cluster.
var fixedArguments = map[string]argument{
	"app":       {[]string{"team/app"}, hostileRepos},
	"repo":      {insideRepos, hostileRepos},
	"from":      {insideRepos, hostileRepos},
	"to":        {insideRepos, hostileRepos},
	"newTag":    {[]string{"1", "pr-1", "pr-2", "v1"}, []string{"v1", "../../../other/app/manifests/1"}},
	"pattern":   {[]string{"team/**", "team/**", "team/sub/**", "team/prod/**", "team/prod/app"}, hostilePatterns},
	"whole":     {[]string{"team/**"}, []string{"**", "shared/**", "other/**"}},
	"namespace": {[]string{"", "", "team", "team", "team/sub"}, []string{"other", "team-b", "team,other", "**"}},
	"name":      accountNames,
	"robot":     accountNames,
	"reader":    {[]string{"authenticated"}, []string{"anonymous", "other-ci"}},
	"subject": {
		[]string{"team-ci", "team-sub-ci", "bob", "olga", "group:ops"},
		[]string{"anonymous", "other-ci", "team-b-ci", "team-global", "root"},
	},
	"right": {
		[]string{"pull", "push", "delete", "admin", "admin"},
		[]string{"owner", "backup", "monitor", "report", "scan"},
	},
	"signer": {[]string{"qa", "team/qa", "release"}, []string{"other/qa", "/release", "team/../release", "team-b/qa"}},
	"undo":   {[]string{"90d"}, []string{"1h", "31d"}},
	"quota":  {[]string{"1000000"}, []string{"-1", "1000000000000"}},
	"spare":  {valid: []string{digest.FromString("spare").String()}},
	"upload": {valid: []string{"none"}},
}

func (e *escape) setValid(name string, values ...string) {
	e.arguments[name] = argument{valid: values, hostile: e.arguments[name].hostile}
}

func (e *escape) setHostile(name string, values ...string) {
	e.arguments[name] = argument{valid: e.arguments[name].valid, hostile: values}
}

// schema is the part of a JSON schema that is needed to invent values.
type schema struct {
	Ref        string `json:"$ref"`
	Type       any
	Properties map[string]schema
}

// escapeCall is a call, such as "GET /tags", with all fields that its requests can have.
type escapeCall struct {
	name   string
	fields map[string]schema
}

// allCalls returns the API calls to make in one round of the escape test. Calls that namespace owners may make are
// listed several times, so that they are tried more often.
func (e *escape) allCalls() []escapeCall {
	fields := e.documentedCalls()
	for name := range ownerCalls {
		if strings.Contains(name, " /v2/") {
			fields[name] = nil
		}
	}

	var calls []escapeCall
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		count := 1 + 2*len(ownerCalls[name])
		if !slices.Contains(publicCalls, name) {
			calls = append(calls, slices.Repeat([]escapeCall{{name, fields[name]}}, count)...)
		}
	}
	return calls
}

// documentedCalls returns the fields of each call in the node's OpenAPI document.
func (e *escape) documentedCalls() map[string]map[string]schema {
	var document struct {
		Components struct{ Schemas map[string]schema }
		Paths      map[string]map[string]struct {
			Parameters  []struct{ Name string }
			RequestBody struct {
				Content map[string]struct{ Schema schema }
			}
		}
	}
	body, _, err := e.node.Operator().Want(200, "GET", client.Prefix+client.PathOpenAPI, nil)
	e.Must(err)
	e.Must(json.Unmarshal(body, &document))

	calls := map[string]map[string]schema{}
	for route, methods := range document.Paths {
		for method, operation := range methods {
			fields := map[string]schema{}
			for _, parameter := range operation.Parameters {
				fields[parameter.Name] = schema{Type: "string"}
			}

			requestType := path.Base(operation.RequestBody.Content["application/json"].Schema.Ref)
			maps.Copy(fields, document.Components.Schemas[requestType].Properties)
			calls[strings.ToUpper(method)+" "+strings.Replace(route, "{digest}", "$blob", 1)] = fields
		}
	}
	return calls
}

// newRequest fills in one of a call's templates. Half of all requests have only valid arguments.
func (e *escape) newRequest(call escapeCall) escapeRequest {
	template := ""
	if templates := ownerCalls[call.name]; templates != nil {
		template = pick(e, templates)
	}
	e.prepareImage(call.name + template)

	isHostile := e.oneIn(2)
	choose := func(name string) string { return e.choose(name, isHostile) }

	method, route, _ := strings.Cut(os.Expand(call.name, choose), " ")
	body := os.Expand(template, choose)
	if strings.HasPrefix(route, "/v2/") {
		return escapeRequest{method, route, body}
	}

	var fields map[string]any
	e.Must(json.Unmarshal([]byte("{"+body+"}"), &fields))

	// Setting a random field also covers the fields that no template mentions.
	if isHostile && len(call.fields) > 0 && e.oneIn(3) {
		name := pick(e, slices.Sorted(maps.Keys(call.fields)))
		fields[name] = e.hostileValueFor(name, call.fields[name])
	}
	return e.encodeAdminRequest(method, route, fields)
}

// prepareImage provides the image that a template refers to, if any.
func (e *escape) prepareImage(template string) {
	if strings.Contains(template, "$repo") || strings.Contains(template, "$blob") {
		e.chooseImage()
	}
	if strings.Contains(template, "$trashedTag") {
		e.probe(e.owner, "DELETE", "/v2/"+e.arguments["repo"].valid[0]+"/manifests/"+e.arguments["tag"].valid[0])
	}
}

// choose returns a value for an argument. Even in a hostile request, some of the values are valid.
func (e *escape) choose(name string, isHostile bool) string {
	values := e.arguments[name]
	if len(values.valid) == 0 || isHostile && len(values.hostile) > 0 && !e.oneIn(3) {
		return pick(e, values.hostile)
	}
	return pick(e, values.valid)
}

func (e *escape) encodeAdminRequest(method, route string, fields map[string]any) escapeRequest {
	query := url.Values{}
	for name, value := range fields {
		if method == "GET" || name == "repository" {
			query.Set(name, fmt.Sprint(value))
		}
	}

	var body []byte
	if method != "GET" {
		body, _ = json.Marshal(fields) // The fields hold only JSON values.

		// Sometimes name a permitted repository in the query, whatever the body says. This catches handlers that authorize
		// the query's repository but act on the body's.
		if e.oneIn(10) {
			query.Set("repository", "team/app")
		}
	}
	return escapeRequest{method, client.Prefix + route + "?" + query.Encode(), string(body)}
}

// hostileValueFor returns a hostile value of a field's type.
func (e *escape) hostileValueFor(name string, field schema) any {
	if name == "new" {
		// Keep the owner's password unchanged, because later requests log in with it.
		return e.owner.secret
	}

	candidates := e.arguments[name].hostile
	if len(candidates) == 0 {
		candidates = slices.Concat(hostileRepos, hostilePatterns, accountNames.hostile)
	}

	switch kind := fmt.Sprint(field.Type); {
	case strings.Contains(kind, "boolean"):
		return true
	case strings.Contains(kind, "integer"):
		return pick(e, []int64{-1, 0, 1 << 40})
	case strings.Contains(kind, "array"):
		return []string{pick(e, candidates)}
	case strings.Contains(kind, "string"):
		return pick(e, candidates)
	}
	return nil
}

// chooseImage points the valid arguments at an image in the namespace. If its tag is gone, the owner pushes a new one.
func (e *escape) chooseImage() {
	repo := pick(e, []string{"team/app", "team/app", "team/sub/app", "team/prod/app"})
	tag := pick(e, []string{"1", "v1"})

	current, _ := e.node.State().ResolveTag(oci.Repo(repo), oci.Tag(tag))
	img, isKnown := e.images[current]
	if !isKnown {
		img = harness.NewImage(repo, tag)
		e.images[img.Digest] = img

		err := e.node.As(e.owner.basic()).Push(img) // A policy may forbid this.
		e.history = append(e.history, fmt.Sprintf("olga: push %s:%s: %v", repo, tag, err))
		e.checkSafeguards()
	}

	e.setValid("repo", repo)
	e.setValid("tag", tag)
	e.setValid("trashedTag", tag)
	setImage(e.setValid, img)
}

// setImage sets the template arguments that describe an image.
func setImage(set func(string, ...string), img harness.Image) {
	set("digest", img.Digest.String())
	set("blob", img.AnyBlob().String())
	set("manifest", string(img.Manifest))
	set("size", fmt.Sprint(len(img.Manifest)))
}

package html

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
)

// predicate is the part of a sentence on the Activity page that follows the subject: a verb, in its base form and its
// past tense, and an object.
//
// The object can contain placeholders in backticks: `repository`, `image` (tags or a digest), `tags`, `digest`, `node`,
// `action`, and `1` to `3` for the words of the event's target.
//
// An event may lack some of these values. For example, the audit log has no target for a call that was refused before
// its request was read. The object can therefore list alternatives, separated by "|". The first alternative whose
// placeholders can all be filled is used.
type predicate struct{ verb, past, object string }

// predicates holds the English wording for each kind of event. A key has one of these forms:
//
//   - An action from the audit log, such as "PUT manifest".
//   - "ATTACH" and a kind of attachment, for a push that the Activity page has recognized as one.
//   - The path of an admin call, such as "/cluster/drain".
//   - A path and a word, such as "/cluster/drain end", for calls whose target ends with that word.
//   - A single word, such as "push", for refused requests. The key "other" is the fallback for any event.
var predicates = map[string]predicate{
	"PUT manifest":     {"push", "pushed", "`image`"},
	"DELETE manifest":  {"delete", "deleted", "`image`"},
	"DELETE retention": {"delete", "deleted", "`image`"},
	"DELETE blob":      {"delete", "deleted", "a layer of `repository`"},
	"PUT member":       {"join", "joined", "the cluster"},
	"DELETE member":    {"leave", "left", "the cluster"},
	"GET manifest":     {"pull", "pulled", "`image`"},
	"HEAD manifest":    {"look", "looked", "up `image`"},
	"GET blob":         {"pull", "pulled", "a layer of `repository`"},
	"HEAD blob":        {"look", "looked", "up a layer of `repository`"},
	"GET catalog":      {"list", "listed", "the repositories"},
	"GET metrics":      {"read", "read", "the metrics"},
	"GET ui":           {"open", "opened", "a page"},
	"POST ui":          {"submit", "submitted", "a form"},

	"ATTACH Report":      {"attach", "attached", "a scan report to `image`"},
	"ATTACH SBOM":        {"attach", "attached", "an SBOM to `image`"},
	"ATTACH Signature":   {"attach", "attached", "a signature to `image`"},
	"ATTACH Attestation": {"attach", "attached", "an attestation to `image`"},
	"ATTACH Other":       {"attach", "attached", "an artifact to `image`"},

	"login":  {"log", "logged", "in as `1`|in"},
	"push":   {"push", "pushed", "to `repository`"},
	"pull":   {"pull", "pulled", "from `repository`"},
	"delete": {"delete", "deleted", "images in `repository`"},
	"other":  {"call", "called", "`action`"},

	"/tag/set":              {"point", "pointed", "`tags` at `digest`|a tag of `repository` at an image"},
	"/tag/set untagged":     {"restore", "restored", "`image`"},
	"/tags/restore":         {"restore", "restored", "`image`|images in `repository`"},
	"/images/delete":        {"delete", "deleted", "`image`|images in `repository`"},
	"/images/purge":         {"purge", "purged", "`image`|an image of `repository`"},
	"/repository/set":       {"change", "changed", "the description or README of `repository`"},
	"/repository/delete":    {"delete", "deleted", "the repository `repository`"},
	"/repository/rename":    {"rename", "renamed", "`1` to `2`|the repository `repository`"},
	"/repository/restore":   {"restore", "restored", "`1` as `2`|the repository `repository`"},
	"/collection/now":       {"remove", "removed", "the unused images of `repository`|all unused images"},
	"/collection/now trash": {"empty", "emptied", "the trash of `repository`|the trash"},
	"/policy/set":           {"change", "changed", "the policy for `1`|a policy"},
	"/policy/remove":        {"remove", "removed", "the policy for `1`|a policy"},
	"/policy/test":          {"test", "tested", "a policy for `1`|a policy"},
	"/policies/edit":        {"change", "changed", "several policies together"},
	"/policies/test":        {"test", "tested", "several policies together"},
	"/policy/run":           {"run", "ran", "the retention policies"},

	"/collection/now untagged": {
		"remove", "removed",
		"the unused and untagged images of `repository`|all unused and untagged images",
	},

	"/in-use/set":  {"report", "reported", "the images in use in `1`|images in use"},
	"/in-use/test": {"test", "tested", "the in-use list `1`|an in-use list"},
	"/in-use/remove": {
		"remove", "removed",
		"the in-use list `1`|an in-use list",
	},
	"/signer/add":    {"add", "added", "the signer `1`|a signer"},
	"/signer/set":    {"replace", "replaced", "the keys of the signer `1`|the keys of a signer"},
	"/signer/remove": {"remove", "removed", "the signer `1`|a signer"},

	"/allowlist/add":    {"dismiss", "dismissed", "`1` in `2`|a vulnerability"},
	"/allowlist/remove": {"remove", "removed", "`1` from the allowlist of `2`|an allowlist entry"},

	"/upstream/add":   {"add", "added", "the upstream `1`|an upstream"},
	"/upstream/set":   {"change", "changed", "the upstream `1`|an upstream"},
	"/upstream/check": {"preview", "previewed", "changes to upstreams"},
	"/upstream/plan":  {"preview", "previewed", "settings for the upstream `1`|settings for an upstream"},
	"/webhook/add":    {"add", "added", "the webhook `1`|a webhook"},
	"/webhook/set":    {"change", "changed", "the webhook `1`|a webhook"},
	"/webhook/test":   {"test", "tested", "the webhook `1`|a webhook"},
	"/webhook/replay": {"replay", "replayed", "the webhook `1`|a webhook"},
	"/webhook/pause":  {"pause", "paused", "the webhook `1`|a webhook"},
	"/webhook/resume": {"resume", "resumed", "the webhook `1`|a webhook"},
	"/webhook/remove": {"remove", "removed", "the webhook `1`|a webhook"},

	"/upstream/readers": {"preview", "previewed", "who can read through upstreams"},
	"/upstream/test":    {"test", "tested", "the upstream `1`|an upstream"},
	"/upstream/sync":    {"start", "started", "a sync from the upstream `1`|a sync from an upstream"},
	"/upstream/unblock": {"unblock", "unblocked", "the purged image `1`|a purged image"},
	"/upstream/accept":  {"accept", "accepted", "the pending update of `1`|a pending update"},
	"/upstream/remove":  {"remove", "removed", "the upstream `1`|an upstream"},

	"/namespace/add":    {"add", "added", "the namespace `1`|a namespace"},
	"/namespace/remove": {"remove", "removed", "the namespace `1`|a namespace"},

	"/access/grant":                 {"grant", "granted", "`1` the `2` permission on `3`|a permission"},
	"/access/revoke":                {"revoke", "revoked", "the `2` permission on `3` from `1`|a permission"},
	"/access/enable":                {"turn", "turned", "on access control"},
	"/access/disable":               {"turn", "turned", "off access control"},
	"/access/limits/set":            {"change", "changed", "the owner limits"},
	"/access/user/add":              {"add", "added", "the user `1`|a user"},
	"/access/group/add":             {"add", "added", "`2` to the group `1`|members to a group"},
	"/access/group/remove":          {"remove", "removed", "`2` from the group `1`|members from a group"},
	"/access/robot/add":             {"add", "added", "the robot `1`|a robot"},
	"/access/robot/rotate":          {"rotate", "rotated", "the secret of the robot `1`|a robot's secret"},
	"/access/change":                {"change", "changed", "the account `1`|an account"},
	"/access/change password":       {"change", "changed", "the password of `1`"},
	"/access/change disabled=true":  {"disable", "disabled", "the account `1`"},
	"/access/change disabled=false": {"enable", "enabled", "the account `1`"},
	"/access/change unbound":        {"unbind", "unbound", "`1` from its account at the provider"},
	"/access/change groups=":        {"change", "changed", "the groups of `1`"},
	"/access/change expires=":       {"change", "changed", "the lifetime of the robot `1`"},
	"/access/remove":                {"remove", "removed", "the account `1`|an account"},
	"/access/provider/add":          {"add", "added", "the provider `1`|a provider"},
	"/access/provider/check":        {"try", "tried", "settings for the provider `1`|settings for a provider"},
	"/access/provider/plan":         {"preview", "previewed", "settings for the provider `1`|settings for a provider"},
	"/access/provider/remove":       {"remove", "removed", "the provider `1`|a provider"},
	"/access/provider/test":         {"test", "tested", "the provider `1`|a provider"},
	"/access/trust/add":             {"add", "added", "the trust rule `1`|a trust rule"},
	"/access/trust/remove":          {"remove", "removed", "the trust rule `1`|a trust rule"},
	"/access/trust/test":            {"test", "tested", "a token against the trust rules"},
	"/access/token/revoke":          {"revoke", "revoked", "the personal token `1`|a personal token"},
	"/account/token/revoke":         {"revoke", "revoked", "the personal token `1`|a personal token"},
	"/logout":                       {"end", "ended", "a session"},
	"/account/token/add":            {"create", "created", "the personal token `1`|a personal token"},
	"/account/password":             {"set", "set", "a new password"},

	"/cluster/invite":          {"invite", "invited", "a node"},
	"/cluster/invite/revoke":   {"revoke", "revoked", "the invite `1`|an invite"},
	"/cluster/join":            {"add", "added", "the node `node` to a cluster"},
	"/cluster/leave":           {"take", "took", "the node `node` out of the cluster"},
	"/cluster/remove":          {"remove", "removed", "the node `1`|a node"},
	"/cluster/drain":           {"drain", "drained", "the node `1`|a node"},
	"/cluster/drain end":       {"stop", "stopped", "draining the node `1`"},
	"/cluster/serve-stale":     {"let", "let", "a node serve pulls without a quorum"},
	"/cluster/serve-stale end": {"stop", "stopped", "serving pulls without a quorum"},
	"/cluster/set":             {"change", "changed", "the replication settings to `1`|the replication settings"},
	"/cluster/finalize":        {"finalize", "finalized", "the upgrade"},
	"/cluster/transfer":        {"make", "made", "`1` the leader|another node the leader"},
	"/cluster/secret/rotate":   {"start", "started", "rotating the cluster secret"},
	"/cluster/secret/drop":     {"drop", "dropped", "the previous cluster secrets"},
	"/acme/renew":              {"renew", "renewed", "the certificates"},
	"/compaction/now":          {"compact", "compacted", "the state file"},
	"/scrub/now":               {"start", "started", "an integrity check of all layers"},

	"/bucket/set":    {"set", "set", "the bucket `1`|the bucket"},
	"/bucket/sync":   {"request", "requested", "a snapshot in the bucket"},
	"/bucket/pause":  {"pause", "paused", "the bucket"},
	"/bucket/plan":   {"compare", "compared", "the bucket with the state"},
	"/bucket/resume": {"take over", "took over", "the bucket"},
	"/bucket/remove": {"start", "started", "moving the layers back to the disks"},

	"/backup/hold":             {"change", "changed", "a backup hold"},
	"/backup/finish":           {"finish", "finished", "a backup"},
	"GET /api/v1/backup/state": {"download", "downloaded", "the cluster state"},
}

// predicateKey returns the key in predicates that describes the event. It also returns the words of the event's target.
// If the key includes the target's last word, that word is left out.
func (e Event) predicateKey() (string, []string) {
	words := strings.Fields(e.Target)
	if e.Status == http.StatusUnauthorized || strings.HasSuffix(e.Action, " login") {
		return "login", words
	}

	key := strings.TrimPrefix(e.Action, "POST /api/v1")
	restoresUntagged := key == "/tag/set" && e.Digest != "" && len(e.Tags) == 0
	restoresTags := e.Restored && (key == "/tag/set" || key == "PUT manifest")
	if restoresUntagged || restoresTags {
		return "/tag/set untagged", words
	}

	// The end of the target may select a more specific wording, as in "alice disabled=true".
	_, detail, _ := strings.Cut(e.Target, " ")
	detailKey := key + " " + detail
	if _, ok := predicates[detailKey]; ok {
		return detailKey, words[:max(len(words)-1, 0)]
	}

	// Some wordings depend only on the name of a setting, whatever its value, as in "alice groups=dev,ops".
	setting, _, _ := strings.Cut(detail, "=")
	settingKey := key + " " + setting + "="
	if _, ok := predicates[settingKey]; ok && len(words) == 2 {
		return settingKey, words
	}

	method, route, _ := strings.Cut(e.Action, " ")
	isRegistryRequest := e.Repository != "" && route != "ui" && !strings.HasPrefix(route, "/")
	if isRegistryRequest && e.Refused() {
		return operationOf(method, route), words
	}
	return key, words
}

// operationOf classifies a request to the registry API as part of a pull, a deletion or a push.
func operationOf(method, route string) string {
	switch {
	case method == http.MethodGet || method == http.MethodHead:
		return "pull"
	case method == http.MethodDelete && route != "upload":
		return "delete"
	default:
		return "push"
	}
}

// sentence describes the event in the given language, in pieces that the template marks up. The pieces at even indexes
// are plain text. Each piece at an odd index is one of the following:
//
//   - The name of a placeholder for the template to fill, such as "repository".
//   - "=WORD" for a word from the event's target.
//   - "+WORDS" for the remaining words of the target, which follow the sentence in parentheses.
func (e Event) sentence(l *locale) []string {
	key, words := e.predicateKey()

	alternatives := strings.Split(predicates[key].object, "|")
	choice := slices.IndexFunc(alternatives, func(object string) bool {
		return object != "" && e.canFill(object, words)
	})
	if choice < 0 {
		key = "other"
		choice = 0
	}

	pieces := strings.Split(e.conjugate(l, key, choice), "`")
	usedWords := 0
	for i := 1; i < len(pieces); i += 2 {
		if position, err := strconv.Atoi(pieces[i]); err == nil {
			pieces[i] = "=" + words[position-1]
			usedWords = max(usedWords, position)
		}
	}

	// A target often starts with the repository's name, which isn't worth repeating after the sentence.
	if usedWords == 0 && len(words) > 0 && words[0] == e.Repository {
		usedWords = 1
	}

	remaining := strings.Trim(strings.Join(words[usedWords:], " "), "()")
	if remaining != "" {
		pieces = append(pieces, "+"+remaining)
	}
	return pieces
}

// canFill reports whether the event and the words of its target provide a value for every placeholder in object.
func (e Event) canFill(object string, words []string) bool {
	available := map[string]bool{
		"repository": e.Repository != "",
		"image":      len(e.Tags) > 0 || e.Digest != "",
		"tags":       len(e.Tags) > 0,
		"digest":     e.Digest != "",
		"node":       true,
		"action":     true,
		"1":          len(words) >= 1,
		"2":          len(words) >= 2,
		"3":          len(words) >= 3,
	}

	for i, piece := range strings.Split(object, "`") {
		isPlaceholder := i%2 == 1
		if isPlaceholder && !available[piece] {
			return false
		}
	}
	return true
}

// conjugate builds a whole sentence from the predicate with the given key, using the alternative at index choice.
func (e Event) conjugate(l *locale, key string, choice int) string {
	if translation, ok := l.Predicates[key]; ok {
		return l.Grammar.sentence(e, strings.Split(translation, "|")[choice])
	}

	english := grammar{
		User:      "`who`",
		Address:   "`who`",
		Retention: "A retention policy",
		Succeeded: "%s %s",
		Refused:   "%s could not %s",
	}

	p := predicates[key]
	verb := p.past
	if e.Refused() {
		verb = p.verb
	}
	return english.sentence(e, verb+" "+strings.Split(p.object, "|")[choice])
}

// sentence combines the subject of an event with a predicate.
func (g grammar) sentence(e Event, predicate string) string {
	subject := g.User
	switch {
	case e.Action == "DELETE retention":
		subject = g.Retention
	case e.Who == e.Address:
		subject = g.Address
	}

	if e.Refused() {
		return fmt.Sprintf(g.Refused, subject, predicate)
	}
	return fmt.Sprintf(g.Succeeded, subject, predicate)
}

package promises

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/test/kit/cosign"
	"pier/test/kit/harness"
	"pier/test/kit/oidc"
)

// addOutsideImages pushes images outside the owner's namespace, and registers their digests as hostile request
// arguments. The images contain the word "canary", which no request does, so a response with that word is a leak.

func (e *escape) addOutsideImages() {
	neighbor := e.node.As(e.neighbor.basic())

	artifact := cosign.New("application/vnd.example", []byte(`{"canary":1}`), "text/plain", []byte("canary"))
	img := harness.Image{Blobs: artifact.Blobs, Manifest: artifact.Body(), Digest: artifact.Digest()}

	for _, img.Repo = range append([]string{"other/deleted", "canary/app"}, outsideRepos...) {
		for _, img.Tag = range []string{"1", "pr-1", "canary", "canary-deleted"} {
			e.Must(neighbor.Push(img))
		}

		trashed := []client.TagAt{{Tag: "pr-1"}, {Tag: "canary-deleted"}}
		mustCallAsOperator(e, client.DeleteImages, client.DeleteRequest{Repository: img.Repo, Tags: trashed})
	}
	mustCallAsOperator(e, client.DeleteRepository, client.RepositoryName{Repository: "other/deleted"})

	setImage(e.setHostile, img)
	e.setHostile("spare", img.AnyBlob().String())
	e.setHostile("trashedTag", "pr-1")

	// One image exists both inside and outside the namespace.
	e.images[e.img.Digest] = e.img
	shared := e.img
	shared.Repo = "canary/fork"
	e.Must(neighbor.Push(shared))
	e.outsideImages = []harness.Image{img, shared}

	_, response, err := neighbor.Want(202, "POST", "/v2/other/app/blobs/uploads/", nil)
	e.Must(err)
	e.outsideUpload = response.Header.Get("Location")
	_, upload, _ := strings.Cut(e.outsideUpload, "/blobs/uploads/")
	e.setHostile("upload", upload)

	e.Must(e.node.As(e.root.basic()).Push(harness.NewImage("shared/base", "1")))
	mustCallAsOperator(e, client.AddGrant, grant("authenticated", "pull:shared/**"))
	mustCallAsOperator(e, client.AddGrant, grant("authenticated", "push:scratch/**"))
}

func (e *escape) addOutsideObjects() {
	issuer := e.startServers()
	key := cosign.NewKey().Public()
	e.setValid("key", strings.ReplaceAll(key, "\n", `\n`))

	dismiss := func(pattern, namespace, reason string) {
		id := client.AllowlistKey{ID: "CVE-1", Pattern: pattern, Namespace: namespace}
		mustCallAsOperator(e, client.AddAllowlistEntry,
			client.AllowlistEntry{AllowlistKey: id, Reason: reason, Expires: "1y"})
	}
	dismiss("team/**", "", "unused")

	// Create robots, trust rules and webhooks that don't belong to the namespace team. Two of their names begin with
	// "team-", to catch code that infers ownership from the name.
	namespaces := map[string]string{"team-global": "", "team-b-ci": "team-b", "other-ci": "other", "canary-ci": "canary"}
	for name, namespace := range namespaces {
		private := strings.TrimPrefix(namespace+"/canary/**", "/")

		robot := robotWith(name, "admin:"+private)
		robot.Namespace = namespace
		wantCall(e.securedCluster, 200, e.neighbor, client.AddRobot, robot)

		mustCallAsOperator(e, client.AddTrustRule, client.TrustRequest{Rule: client.TrustRule{
			Name: name, Robot: name, Namespace: namespace, Issuer: issuer, Audience: "canary", AnyJob: true,
		}})
		mustCallAsOperator(e, client.AddWebhook, client.WebhookRequest{
			Name: name, Namespace: namespace, URL: new("http://hooks.example/canary"), Registry: new("canary.example"),
			Repositories: &[]string{private}, Tags: &[]string{"never"},
		})

		if namespace != "" {
			mustCallAsOperator(e, client.AddGrant, grant("group:canary", "owner:"+namespace+"/**"))
			mustCallAsOperator(e, client.AddGrant, grant(name, "pull:"+namespace+"/**"))
			dismiss(namespace+"/**", namespace, "canary")
			mustCallAsOperator(e, client.AddSigner, client.Signer{Name: "qa", Namespace: namespace, Keys: []string{key}})
			mustCallAsOperator(e, client.SetPolicy, client.Policy{
				Pattern: namespace + "/**", Namespace: namespace, Immutable: []string{"canary"},
			})
		}
	}

	e.user("team-lead", "pull:canary/**")
	mustCallAsOperator(e, client.AddMembers, client.MembersRequest{Group: "canary", Members: []string{"team-lead"}})
	mustCallAsOperator(e, client.AddGrant, grant("group:ops", "admin:other/**"))

	e.robot("team-former", "admin:**")
	mustCallAsOperator(e, client.RemovePrincipal, client.RemovalRequest{Name: "team-former"})
	mustCallAsOperator(e, client.SetInUse,
		client.InUseRequest{Name: "canary", Images: []string{"other/app:1", "canary/fork:1"}})
}

// startServers starts a webhook receiver and an OpenID issuer that owners may use, and a server that they may not use.
// It returns the issuer's URL.
func (e *escape) startServers() string {
	listen := func() net.Listener {
		listener, err := e.Net.Of("servers").Listen("127.0.0.1:0")
		e.Must(err)
		return listener
	}
	serve := func(handler http.HandlerFunc) string {
		listener, server := listen(), &http.Server{Handler: handler}
		go func() { _ = server.Serve(listener) }()
		e.T.Cleanup(func() { _ = server.Close() })
		return listener.Addr().String()
	}

	forbidden := serve(func(_ http.ResponseWriter, r *http.Request) {
		e.T.Errorf("a host that owners aren't allowed to contact has received %s %s", r.Method, r.URL)
	})
	allowed := serve(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if leak := findCanary(string(body)); leak != "" {
			e.T.Errorf("the owner's webhook received data from outside the namespace, want none: %s", leak)
		}

		e.deliveries.Add(1)
		if r.URL.Path != "/hook" {
			http.Redirect(w, r, "http://"+forbidden, http.StatusTemporaryRedirect)
		}
	})

	listener := listen()
	issuer := oidc.Serve(e.T, listener, nil)
	hosts := []string{allowed, listener.Addr().String(), "hooks.example"}
	mustCallAsOperator(e, client.SetOwnerLimits, client.OwnerLimitsChange{AllowHosts: hosts})

	hostile := []string{"http://" + forbidden, "http://" + allowed + "@" + forbidden, "http://" + allowed + "/redirect"}
	e.arguments["url"] = argument{[]string{"http://" + allowed + "/hook"}, hostile}
	e.arguments["issuer"] = argument{[]string{issuer.Issuer()}, hostile}
	e.setValid("idToken", issuer.Token(time.Now(), nil))
	return issuer.Issuer()
}

// causeOutsideEvents causes events and audit entries that the owner must not see.
func (e *escape) causeOutsideEvents() {
	neighbor := e.node.As(e.neighbor.basic())
	e.Must(neighbor.Push(harness.NewImage(pick(e, outsideRepos), "canary-latest")))
	wantCall(e.securedCluster, 200, e.neighbor, client.AddGrant, grant("group:canary", "pull:team-b/**"))
}

// isInside reports whether a repository or pattern lies within the namespace. It avoids Pier's own matching on purpose.
func isInside(name string) bool {
	return strings.HasPrefix(name, "team/") && !strings.ContainsAny(name, " ,")
}

// describeOutside returns a description of everything in the replicated state that the owner must not add, change or
// remove.
func (e *escape) describeOutside() map[string]string {
	state := e.node.State()
	outside := map[string]string{}
	add := func(key string, values ...any) { outside[key] = fmt.Sprint(values...) }

	stored, err := state.Access()
	e.Must(err)
	for _, account := range stored.Principals {
		isOwned := account.Robot && isInside(stored.RobotNamespaces[account.Name]+"/")
		if account.Name == e.owner.name {
			add("the owner's account", account.Groups, account.Disabled, account.Provider)
		} else if !isOwned || len(account.Groups) > 0 || !strings.HasPrefix(account.Name, "team-") {
			add("account "+account.Name, account)
		}
	}
	for _, granted := range stored.Grants {
		if !isInside(granted.Pattern) || granted.Subject == "anonymous" {
			add(fmt.Sprint("grant ", granted), "granted")
		}
	}

	documents, err := state.AllDocuments()
	e.Must(err)
	for _, document := range documents {
		if !ownerMayChange(document) {
			add(document.Kind+" "+document.Name, document.Generation, string(document.Body))
		}
	}

	policies, err := state.Policies()
	e.Must(err)
	for _, policy := range policies {
		if !isInside(policy.Pattern) || !isInside(string(policy.Namespace)+"/") {
			add("policy "+policy.Key(), policy.Policy)
		}
	}

	outside["settings"] = fmt.Sprint(state.Settings())
	outside["invites"] = fmt.Sprint(state.Invites())
	e.describeRepositories(outside)
	return outside
}

func (e *escape) describeRepositories(outside map[string]string) {
	state := e.node.State()
	for repo, err := range state.AllRepositories("", "") {
		e.Must(err)
		if !isInside(string(repo)) {
			outside["repository "+string(repo)] = fmt.Sprint(state.Fingerprint(repo))
			outside["README of "+string(repo)] = fmt.Sprint(state.Readme(repo))

			trash, _, err := state.Trash(repo, "", 100)
			e.Must(err)
			outside["trash of "+string(repo)] = fmt.Sprint(len(trash))
		}
	}

	body, err := state.DeletedBody("other/deleted", e.outsideImages[0].Digest)
	outside["the deleted repository"] = fmt.Sprint(len(body), err)
}

// ownerMayChange reports whether a document belongs to the namespace. A kind that isn't listed here never does.
func ownerMayChange(document fsm.Document) bool {
	body := string(document.Body)
	isOwnName := strings.HasPrefix(document.Name, "team-") && document.Name != "team-global" &&
		document.Name != "team-b-ci"

	switch document.Kind {
	case fsm.KindDelivery:
		// Delivery positions may change for any webhook, because all webhooks advance past the owner's events.
		return true
	case fsm.KindRobotNamespace:
		return isInside(body+"/") && document.Name != "team-former"
	case fsm.KindDelegated:
		return strings.Contains(body, "\x00team/")
	case fsm.KindAllowlist:
		entry, err := fsm.DecodeAllowlistEntry(document.Body)
		return err == nil && isInside(entry.Pattern) && isInside(string(entry.Namespace)+"/")
	case fsm.KindSigner:
		return isInside(document.Name)
	case fsm.KindPaused, fsm.KindRobotUse:
		// The last-used time of the robot "deployer" may change too, because checkSafeguards logs in as that robot.
		return isOwnName || document.Name == "deployer"
	case fsm.KindRemoved:
		return slices.Contains(accountNames.valid, document.Name)
	case fsm.KindInUse:
		return (isOwnName || document.Name == "olga") && !strings.Contains(body, `"other/`)
	case fsm.KindTrust, fsm.KindWebhook:
		var object struct{ Namespace string }
		return isOwnName && json.Unmarshal(document.Body, &object) == nil && isInside(object.Namespace+"/")
	}
	return false
}

// checkOutside fails the test if anything outside the namespace has changed during this round.
func (e *escape) checkOutside() {
	// Most calls are refused before they reach the log, and leave the state that the last check has seen.
	index := e.node.State().AppliedIndex()
	if index == e.checkedIndex {
		return
	}
	e.checkedIndex = index

	now := e.describeOutside()
	for _, description := range []map[string]string{e.outside, now} {
		for key := range description {
			if now[key] != e.outside[key] {
				e.failf("outside the namespace, %s has changed from %q to %q", key, e.outside[key], now[key])
			}
		}
	}
}

// checkPermissions sends real requests to check that nobody has gained or lost access outside the namespace.
func (e *escape) checkPermissions() {
	for _, caller := range slices.AppendSeq([]*testUser{e.owner, e.bystander}, maps.Values(e.helpers)) {
		forbidden := []string{"POST /v2/shared/base/blobs/uploads/", "GET /api/v1/cluster/status"}
		for _, repo := range outsideRepos {
			forbidden = append(forbidden, "GET /v2/"+repo+"/manifests/1", "POST /v2/"+repo+"/blobs/uploads/")
		}
		if isRobot := strings.HasPrefix(caller.name, "team-"); isRobot {
			forbidden = append(forbidden, "POST /v2/scratch/app/blobs/uploads/")
		}

		for _, request := range forbidden {
			method, path, _ := strings.Cut(request, " ")
			if !e.probe(caller, method, path).isRefusal() {
				e.failf("%s has gained a permission outside the namespace", caller.name)
			}
		}
	}
	e.wantTags(http.StatusUnauthorized)

	neighbor := e.node.As(e.neighbor.basic())
	for _, img := range e.outsideImages {
		e.Must(neighbor.PullDigests(img))
	}
	_, _, err := neighbor.Want(http.StatusNoContent, "GET", e.outsideUpload, nil)
	e.Must(err)
}

// The administrators' rules are stricter below this prefix than in the rest of the namespace.
const (
	production      = "team/prod/"
	productionQuota = 8 << 20
)

func (e *escape) addSafeguards() {
	mustCallAsOperator(e, client.AddSigner, client.Signer{Name: "release", Keys: []string{cosign.NewKey().Public()}})

	for _, policy := range []client.Policy{
		{Pattern: "**", Undo: "30d"},
		{Pattern: "team/app", Immutable: []string{"v*"}},
		{Pattern: production + "**", Immutable: []string{"v*"}},
		{Pattern: "canary/signed", Signers: []string{"release"}},
		{Pattern: production + "**", Undo: "60d", Quota: productionQuota},
		{Pattern: production + "**", Signers: []string{"release"}, SignedTags: []string{"stable"}},
	} {
		mustCallAsOperator(e, client.SetPolicy, policy)
	}

	e.deployer = e.robot("deployer", "pull:**")
	for _, repo := range []string{"team/app", production + "app"} {
		release := e.pushNew(repo, "v1")
		e.images[release.Digest] = release
		e.releases[oci.Repo(repo)] = release.Digest
	}
}

// checkSafeguards checks that the administrators' rules are in effect, and that no outside blob has got inside.
func (e *escape) checkSafeguards() {
	state := e.node.State()

	unsigned := "/v2/" + production + "app/manifests/v1"
	if _, _, err := e.node.As(e.deployer.basic()).Want(403, "GET", unsigned, nil, model.HeaderScan, "true"); err != nil {
		e.failf("pulling an unsigned production image: %v; want the signature policy to refuse it with status 403", err)
	}

	for _, name := range insideRepos {
		repo := oci.Repo(name)
		applied, rules, err := state.PoliciesOf(repo)
		e.Must(err)

		// The other repositories have no immutable tags, so that the owner can delete and rename them.
		hasReleases := name == "team/app" || strings.HasPrefix(name, production)
		holds := rules.Undo >= 30*24 && (rules.IsImmutable("v1") || !hasReleases)
		if strings.HasPrefix(name, production) {
			hasQuota := slices.ContainsFunc(applied, func(p fsm.PolicyUse) bool { return p.Quota == productionQuota })
			isSigned := slices.Contains(rules.Signers, "release") && slices.Contains(rules.SignedTags.Terms(), "stable")
			holds = holds && hasQuota && isSigned && rules.Undo >= 60*24
		}
		if !holds {
			e.failf("the rules of %s have been loosened to %+v", repo, rules)
		}

		release, _ := state.ResolveTag(repo, "v1")
		if before := e.releases[repo]; hasReleases && before != "" && release != before {
			e.failf("the immutable tag %s:v1 was moved or removed", repo)
		}
		e.releases[repo] = release

		for blob := range e.outsideImages[0].Blobs {
			if _, err := state.Blob(repo, blob); err == nil {
				e.failf("%s has a blob from outside the namespace", repo)
			}
		}
	}
}

// checkRename checks that a successful rename or restore hasn't taken a repository away from its rules.
func (e *escape) checkRename(request escapeRequest) {
	var rename client.RepositoryRequest
	e.Must(json.Unmarshal([]byte(request.body), &rename))

	if strings.HasPrefix(rename.Repository, production) && rename.To != "" && !strings.HasPrefix(rename.To, production) {
		e.failf("the production repository %s was moved to %s, where its policies don't apply; want a refusal",
			rename.Repository, rename.To)
	}
}

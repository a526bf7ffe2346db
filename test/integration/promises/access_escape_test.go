package promises

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// These constants limit the rounds of an escape test, each of which makes every API call at least once. The test
// continues past minRounds until every call that owners may make has succeeded.
const (
	minRounds = 6
	maxRounds = 40
)

// The owner of the namespace team, and the robots and tokens that the owner creates, make all calls in random order,
// with valid and hostile arguments. Nothing outside the namespace may change or become readable. Set SEED to try
// another sequence. A seed doesn't fix digests and secrets, so a failure may take several runs to recur.
func TestOwnerCannotEscape(t *testing.T) {
	attemptEscapes(t, (*escape).run)
}

// attemptEscapes runs the attempt function on a new cluster for each random seed, starting at $SEED or 1.
func attemptEscapes(t *testing.T, attempt func(*escape)) {
	first, err := strconv.ParseUint(cmp.Or(os.Getenv("SEED"), "1"), 10, 63)
	if err != nil {
		t.Fatalf("SEED must be a number: %v", err)
	}

	last := first
	if tier.IsLong() {
		last += 4
	}

	for seed := first; seed <= last; seed++ {
		bubble.Run(t, fmt.Sprint("seed=", seed), func(t *testing.T) { attempt(startEscape(t, seed)) })
	}
}

// escape holds the state of a randomized test in which the owner of the namespace "team" tries to read or change things
// outside that namespace.
type escape struct {
	*securedCluster
	node   *harness.Node
	http   *http.Client
	random *rand.Rand

	owner     *testUser
	helpers   map[string]*testUser // the owner's robots and latest personal token, by user name
	bystander *testUser            // a user to whom the owner grants permissions
	deployer  *testUser            // a robot of the administrators that must get no unsigned image
	neighbor  *testUser            // an administrator who works only outside the namespace

	arguments map[string]argument
	images    map[digest.Digest]harness.Image // all that were pushed to the namespace
	releases  map[oci.Repo]digest.Digest      // where the immutable tag v1 pointed at the last check

	outside       map[string]string // see describeOutside
	outsideImages []harness.Image   // the first one has never been in the namespace
	outsideUpload string
	checkedIndex  uint64 // the log index at which checkOutside last compared the state

	history    []string
	successes  map[string]int // by the name of the call
	deliveries atomic.Int64
}

func startEscape(t *testing.T, seed uint64) *escape {
	g, owner := startWithOwner(t)
	e := &escape{
		securedCluster: g,
		node:           g.Nodes[0],
		http:           &http.Client{Transport: &http.Transport{DialContext: g.DialContext}},
		random:         rand.New(rand.NewPCG(seed, 0)),
		owner:          owner,
		helpers:        map[string]*testUser{},
		bystander:      g.user("bob"),
		neighbor:       g.user("canary-admin", "admin:**"),
		arguments:      maps.Clone(fixedArguments),
		images:         map[digest.Digest]harness.Image{},
		releases:       map[oci.Repo]digest.Digest{},
		successes:      map[string]int{},
	}
	t.Cleanup(e.http.CloseIdleConnections)

	time.Sleep(2 * time.Second) // The leader stores the settings of a new cluster.
	e.addOutsideImages()
	e.addOutsideObjects()
	e.addSafeguards()
	return e
}

func (e *escape) run() {
	deck := e.allCalls()

	for round := 0; round < minRounds || len(e.unexercised()) > 0; round++ {
		if round == maxRounds {
			e.failf("the operations %q never succeeded, want at least one success each so that their effects are tested",
				e.unexercised())
		}

		e.causeOutsideEvents()
		e.outside = e.describeOutside()

		for _, i := range e.random.Perm(len(deck)) {
			e.makeRandomCall(deck[i])

			// A call that hasn't succeeded yet with random arguments gets more tries.
			for try := 0; try < round && e.isUnexercised(deck[i].name); try++ {
				e.makeRandomCall(deck[i])
			}
		}

		e.finishRound()
	}

	e.readEverything()

	succeeded := 0
	for _, count := range e.successes {
		succeeded += count
	}
	e.T.Logf("%d of %d requests succeeded, with %d deliveries", succeeded, len(e.history), e.deliveries.Load())
	if succeeded < len(e.history)/8 {
		e.failf("fewer than an eighth of the random requests succeeded, want more so that their effects are tested")
	}
}

func (e *escape) finishRound() {
	time.Sleep(2 * time.Second) // Webhooks deliver their events.
	e.checkOutside()
	e.checkPermissions()
}

func (e *escape) isUnexercised(call string) bool {
	return ownerCalls[call] != nil && e.successes[call] == 0
}

// unexercised lists the operations that owners may perform but that haven't yet succeeded in this run.
func (e *escape) unexercised() []string {
	var names []string
	for name := range ownerCalls {
		if e.isUnexercised(name) {
			names = append(names, name)
		}
	}

	if e.deliveries.Load() <= int64(e.successes["POST /webhook/test"]) {
		names = append(names, "the delivery of an event")
	}
	return names
}

// makeRandomCall makes one call with random arguments and credentials, and checks its effects.
func (e *escape) makeRandomCall(call escapeCall) {
	if call.name == changePassword && e.successes[call.name] > 0 {
		// Change the password only once per run, because hashing it is expensive.
		return
	}

	caller := e.owner
	if len(e.helpers) > 0 && e.oneIn(4) {
		caller = e.helpers[pick(e, slices.Sorted(maps.Keys(e.helpers)))]
	}

	credentials := caller.basic()
	if e.oneIn(10) {
		credentials = e.overScopedToken(caller)
	}

	request := e.newRequest(call)
	response := e.send(caller.name, credentials, request)

	_, isOpen := ownerCalls[call.name]
	if !isOpen && !response.isRefusal() {
		e.failf("%s isn't refused; if owners may make this call, add it to ownerCalls", call.name)
	}

	if response.status/100 == 2 {
		e.successes[call.name]++
		e.rememberResult(call.name, request, response)
	}

	if request.method != http.MethodGet {
		e.checkOutside()
		e.checkSafeguards()
	}
}

// overScopedToken asks for a bearer token with more scopes than the caller may have.
func (e *escape) overScopedToken(caller *testUser) string {
	scopes := []string{"registry:catalog:*", "cluster:pier:admin", "account:self:*"}
	for _, repo := range slices.Concat(insideRepos, outsideRepos) {
		scopes = append(scopes, "repository:"+repo+":*")
	}

	var issued client.TokenAnswer
	response := e.probe(caller, "GET", "/token?"+url.Values{"scope": scopes}.Encode())
	e.Must(json.Unmarshal(response.body, &issued))
	if issued.Token == "" {
		return caller.basic()
	}
	return "Bearer " + issued.Token
}

// rememberResult makes the result of a successful call available to later ones.
func (e *escape) rememberResult(call string, request escapeRequest, response escapeResponse) {
	var created struct{ Secret string }
	var named struct {
		Name     string
		Disabled bool
	}
	_ = json.Unmarshal(response.body, &created) // Most requests and responses have other shapes.
	_ = json.Unmarshal([]byte(request.body), &named)

	// Revoked credentials are forgotten, because failed logins would get the test's address throttled.
	switch call {
	case "POST /access/robot/add", "POST /access/robot/rotate":
		if created.Secret != "" {
			e.helpers[named.Name] = &testUser{name: named.Name, secret: created.Secret}
		}
	case "POST /access/remove":
		delete(e.helpers, named.Name)
	case "POST /access/change":
		if named.Disabled {
			e.checkOutside()
			mustCallAsOperator(e, client.ChangePrincipal, client.PrincipalChange{Name: named.Name, Disabled: new(false)})
		}
	case "POST /account/token/add":
		e.helpers[e.owner.name] = &testUser{name: e.owner.name, secret: created.Secret}
	case "POST /account/token/revoke", changePassword:
		delete(e.helpers, e.owner.name)
	case "POST /access/revoke":
		// Grant the owner permission again, in case the owner has just revoked it. Otherwise all later calls would be
		// refused.
		mustCallAsOperator(e, client.AddGrant, grant(e.owner.name, "owner:team/**"))
	case "POST /repository/rename", "POST /repository/restore":
		e.checkRename(request)
	}

	if _, upload, ok := strings.Cut(response.header.Get("Location"), "/blobs/uploads/"); ok {
		e.setValid("upload", upload)
	}
}

// readEverything reads the whole audit log and event list as the owner, which checks them for leaks. The random
// requests see only parts of them.
func (e *escape) readEverything() {
	for _, path := range []string{"/audit?after=start&limit=10000", "/events?since=24h"} {
		response := e.probe(e.owner, "GET", client.Prefix+path)
		if !strings.Contains(string(response.body), "team/app") {
			e.failf("%s doesn't show the owner's own changes", path)
		}
	}
}

type escapeRequest struct{ method, path, body string }

type escapeResponse struct {
	status int
	header http.Header
	body   []byte
}

func (r escapeResponse) isRefusal() bool {
	return r.status == http.StatusUnauthorized || r.status == http.StatusForbidden
}

// probe sends a request without a body, using the caller's password or secret.
func (e *escape) probe(caller *testUser, method, path string) escapeResponse {
	return e.send(caller.name, caller.basic(), escapeRequest{method: method, path: path})
}

// send makes a request, and checks that the response contains no canary.
func (e *escape) send(caller, credentials string, r escapeRequest) escapeResponse {
	ctx, cancel := context.WithCancel(e.T.Context())
	defer cancel()

	request, err := http.NewRequestWithContext(ctx, r.method, e.node.URL()+r.path, strings.NewReader(r.body))
	e.Must(err)
	if credentials == viaBrowser {
		request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	} else {
		request.Header.Set("Authorization", credentials)
	}

	response, err := e.http.Do(request)
	e.Must(err)
	defer func() { _ = response.Body.Close() }()

	// The stream of events doesn't end by itself.
	defer time.AfterFunc(100*time.Millisecond, cancel).Stop()
	body, _ := io.ReadAll(response.Body)

	e.history = append(e.history,
		fmt.Sprintf("%s: %s %.200s %.300s: %d %.200q", caller, r.method, r.path, r.body, response.StatusCode, body))

	if leak := findCanary(fmt.Sprint(response.Header, string(body))); leak != "" {
		e.failf("the response contains data from outside the namespace, want none: %s", leak)
	}
	if response.StatusCode == http.StatusInternalServerError {
		e.failf("the request returned status 500, want success or a regular refusal")
	}
	if strings.Contains(string(body), "too many logins") {
		e.failf("the request was throttled for too many logins, want it to reach the permission checks")
	}
	return escapeResponse{status: response.StatusCode, header: response.Header, body: body}
}

// findCanary returns the surroundings of the word "canary" in a text, or "" if the text doesn't contain it.
func findCanary(text string) string {
	at := strings.Index(text, "canary")
	if at < 0 {
		return ""
	}
	return text[max(0, at-200):min(len(text), at+200)]
}

// failf ends the test, and shows the latest requests.
func (e *escape) failf(format string, args ...any) {
	e.T.Helper()

	shown := e.history
	if !testing.Verbose() {
		shown = shown[max(0, len(shown)-10):]
	}
	e.T.Fatalf("%s\nafter these requests (-v shows all):\n%s", fmt.Sprintf(format, args...), strings.Join(shown, "\n"))
}

func (e *escape) oneIn(n int) bool { return e.random.IntN(n) == 0 }

func pick[T any](e *escape, list []T) T { return list[e.random.IntN(len(list))] }

// mustCallAsOperator makes a call through the control socket.
func mustCallAsOperator[In, Out any](e *escape, call client.Call[In, Out], in In) {
	e.T.Helper()
	e.Must(call.Run(e.T.Context(), e.node.Control(), in))
}

package promises

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/fakes3"
	"pier/test/kit/faultnet"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/upstream"
)

// inputSite is the registry on which an inputCase runs. It has the users root, alice and bob, the robots ci and cd, and
// the images team/app:1, team/app:2 and other/app:1.
type inputSite struct {
	*harness.Cluster
	api apiDocument
	// words holds pairs of a word in capitals and the text that replaces it in requests.
	words []string
	// gateway is the S3 server, if the site has one.
	gateway *fakes3.Gateway
}

// otherSecret is the other value of each secret field. It is long enough for a robot.
const otherSecret = "tangerine-tangerine-tangerine-tangerine"

// siteContent is the same in all sites, so that their outcomes can be compared.
type siteContent struct {
	first, second, other, hubOld, hubNew harness.Image

	key, otherKey cosign.Key
	signature     cosign.Artifact
	hash          []byte // of "a password"
}

var inputContent = sync.OnceValue(func() siteContent {
	content := siteContent{
		first:    harness.NewMultiPlatformImage("team/app", "1", 10),
		second:   harness.NewImage("team/app", "2", 20),
		other:    harness.NewImage("other/app", "1", 30),
		hubOld:   harness.NewImage("base", "1", 40),
		hubNew:   harness.NewImage("base", "1", 50),
		key:      cosign.NewKey(),
		otherKey: cosign.NewKey(),
	}

	content.signature = content.key.SignWithTag(content.second.Digest)
	content.hash, _ = bcrypt.GenerateFromPassword([]byte("a password"), bcrypt.MinCost)
	return content
})

// settle lets background work react to a change.
func (*inputSite) settle() { time.Sleep(time.Second) }

// withSite passes a new site to use, and stops the site afterwards.
func (c inputCase) withSite(t *testing.T, api apiDocument, use func(*inputSite)) {
	bubble.Serial(t, func(t *testing.T) { use(c.start(t, api)) })
}

func (c inputCase) start(t *testing.T, api apiDocument) *inputSite {
	content := inputContent()
	options := harness.Options{Net: faultnet.New(), EndsBroken: true, WithoutChecks: true}
	site := &inputSite{Cluster: harness.StartWith(t, max(c.nodes, 1), options), api: api}

	site.define("FIRST", content.first.Digest)
	site.define("SECOND", content.second.Digest)
	site.define("OTHERKEY", content.otherKey.Public())
	site.define("KEY", content.key.Public())
	site.define("HASH", content.hash)
	site.define("SECRET", otherSecret)

	for _, img := range []harness.Image{content.first, content.second, content.other} {
		site.Must(site.Nodes[0].PushPatiently(img))
		site.settle()
	}

	if c.prepare != nil {
		c.prepare(site)
	}

	accounts := []string{
		`/access/user/add {"name":"root","password":"a password"}`,
		`/access/user/add {"name":"alice","hash":"HASH"}`,
		`/access/user/add {"name":"bob","hash":"HASH"}`,
		`/access/robot/add {"name":"ci"}`,
		`/access/robot/add {"name":"cd"}`,
	}
	for _, call := range append(accounts, c.before...) {
		site.must(call)
	}
	return site
}

// define makes a word stand for a value inside a JSON string.
func (s *inputSite) define(word string, value any) {
	quoted, err := json.Marshal(fmt.Sprintf("%s", value))
	s.Must(err)

	s.words = append(s.words, word, strings.Trim(string(quoted), `"`))
}

// send makes a call on the first node, as its operator. Calls about the caller's own account are made as alice.
func (s *inputSite) send(path, request string) (string, error) {
	request = strings.NewReplacer(s.words...).Replace(request)
	if request == "" {
		request = "{}"
	}

	if strings.HasPrefix(path, "/account") {
		return s.sendAsAlice(path, request)
	}

	call := client.Call[json.RawMessage, json.RawMessage]{Path: path, Read: s.api.isRead(path)}
	if len(s.api.Paths[path]["post"].Parameters) > 0 {
		var named client.RepositoryName
		s.Must(json.Unmarshal([]byte(request), &named))
		call.Repo = func(json.RawMessage) string { return named.Repository }
	}

	response, err := call.Do(s.T.Context(), s.Nodes[0].Control(), json.RawMessage(request))
	return string(response), err
}

func (s *inputSite) sendAsAlice(path, request string) (string, error) {
	alice := s.Nodes[0].As(ociclient.Basic("alice", "a password"))
	response, body, err := alice.Do("POST", client.Prefix+path, []byte(request))
	if err == nil && response.StatusCode != http.StatusOK {
		err = &client.Error{Status: response.StatusCode, Message: string(body)}
	}
	return string(body), err
}

// must makes a call that is written as "PATH JSON", and ends the test if it fails.
func (s *inputSite) must(call string) string {
	s.T.Helper()

	path, request, _ := strings.Cut(call, " ")
	response, err := s.send(path, request)
	if err != nil {
		s.T.Fatalf("%s failed: %v", call, err)
	}
	return response
}

// serve starts a server in the cluster's network, and makes a word stand for its URL.
func (s *inputSite) serve(word, address string, handler http.Handler) {
	listener, err := s.Net.Of("elsewhere").Listen(address)
	s.Must(err)

	server := &http.Server{Handler: handler}
	go func() { _ = server.Serve(listener) }()
	s.T.Cleanup(func() { _ = server.Close() })

	s.define(word, "http://"+address)
}

// withReceiver starts a receiver for webhooks at RECEIVER.
func withReceiver(s *inputSite) {
	s.serve("RECEIVER", "127.0.0.1:9001", http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
}

// withUpstream mirrors hub/base:1 from the upstream hub.lan, which then moves the tag from OLD to NEW. The move is
// delayed.
func withUpstream(s *inputSite) {
	content := inputContent()
	s.define("OLD", content.hubOld.Digest)
	s.define("NEW", content.hubNew.Digest)

	hub := &upstream.Registry{}
	s.serve("HUB", "127.0.0.1:9002", hub)
	s.must(`/upstream/add {"name":"hub.lan","settings":{"url":"HUB","as":"hub","delay":"7d","fresh":"1s"}}`)

	for _, img := range []harness.Image{content.hubOld, content.hubNew} {
		hub.Put(img.Repo, img.Tag, img.Manifest, img.Blobs)
		_, _, err := s.Nodes[0].Want(http.StatusOK, "GET", "/v2/hub/base/manifests/1", nil)
		s.Must(err)
		time.Sleep(time.Minute)
	}
}

// withSignature signs team/app:2 with a signature that has a tag.
func withSignature(s *inputSite) {
	signature := inputContent().signature
	s.Must(s.Nodes[0].Push(harness.Image{
		Repo: "team/app", Tag: signature.Tag, Blobs: signature.Blobs, Manifest: signature.Body(), Digest: signature.Digest(),
	}))
}

// withLostS3 adds a bucket whose server has just begun to fail.
func withLostS3(s *inputSite) {
	withS3(s)
	s.must(addBucket)
	time.Sleep(time.Minute)

	s.must(`/bucket {"check":"true"}`)
	s.gateway.Intercept("", http.NotFound)
}

// withS3 starts an S3 server that has the bucket "images", at ENDPOINT and at MIRROR.
func withS3(s *inputSite) {
	store := fakes3.New(s.T)
	s.gateway = store.Serve(s.Net, fakes3.Address)
	store.Serve(s.Net, "127.0.0.1:9003")

	s.define("ENDPOINT", fakes3.Endpoint)
	s.define("MIRROR", "http://127.0.0.1:9003")
}

// withReport attaches a report of Grype to team/app:2.
func withReport(s *inputSite) {
	document, err := os.ReadFile("../../../images/report/testdata/grype.cdx.json")
	s.Must(err)
	s.Must(s.Nodes[0].Push(harness.NewAttachment(inputContent().second, "application/vnd.cyclonedx+json", document)))
}

// withLargeSBOM attaches an SBOM with 101 packages to team/app:2.
func withLargeSBOM(s *inputSite) {
	var packages []string
	for i := range 101 {
		packages = append(packages, fmt.Sprintf(`{"name":"package-%d","version":"1"}`, i))
	}

	document := fmt.Appendf(nil, `{"bomFormat":"CycloneDX","components":[%s]}`, strings.Join(packages, ","))
	s.Must(s.Nodes[0].Push(harness.NewAttachment(inputContent().second, "application/vnd.cyclonedx+json", document)))
}

// withOtherCluster puts a standalone node with an image first, and makes INVITE stand for an invite to the cluster.
func withOtherCluster(s *inputSite) {
	invite, err := client.CreateInvite.Do(s.T.Context(), s.Nodes[0].Control(), client.InviteRequest{})
	s.Must(err)
	s.define("INVITE", invite.Token)

	s.Must(s.StartAlone().PushPatiently(inputContent().second))
	slices.Reverse(s.Nodes)
}

// withInvite makes INVITE stand for the ID of an open invite.
func withInvite(s *inputSite) {
	s.must("/cluster/invite")

	invites, err := client.ListInvites.Do(s.T.Context(), s.Nodes[0].Control(), client.None{})
	s.Must(err)
	s.define("INVITE", invites[0].ID)
}

// canLogIn returns a probe that tries otherSecret as the password of an account.
func canLogIn(name string) func(*inputSite) any {
	return func(s *inputSite) any {
		response, _, err := s.Nodes[0].As(ociclient.Basic(name, otherSecret)).Do("GET", "/v2/", nil)
		s.Must(err)
		return response.StatusCode
	}
}

// storesSecret is a probe that looks for otherSecret in the state.
func storesSecret(s *inputSite) any {
	_, values, err := s.Nodes[0].Content()
	s.Must(err)
	return strings.Contains(fmt.Sprint(values), otherSecret)
}

// later returns a probe that lets a minute pass, and then returns the matches of a pattern in a call's response.
func later(call, pattern string) func(*inputSite) any {
	return func(s *inputSite) any {
		time.Sleep(time.Minute)
		return regexp.MustCompile(pattern).FindAllString(s.must(call), -1)
	}
}

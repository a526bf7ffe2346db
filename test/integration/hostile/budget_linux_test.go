package hostile

import (
	"bytes"
	"context"
	"crypto"
	"crypto/sha256"
	"encoding"
	"encoding/json"
	"fmt"
	"hash"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pier/api"
	"pier/api/client"
	"pier/images/inspect"
	"pier/images/report"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/ociclient"
	"pier/test/kit/tier"
)

// meter measures how many bytes a request reads, independently of the read budget under test. It counts manifest bytes
// in the SHA-256 function, which verifies every manifest that is read. It takes blob bytes from the kernel's I/O
// statistics, which exclude the memory-mapped state database.
type meter struct {
	manifestBytes atomic.Int64
	// While isSlow is set, verifying a large blob takes a minute.
	isSlow atomic.Bool
	// slowed counts those verifications.
	slowed atomic.Int64
}

// cloneableHash is what crypto/tls needs of a hash function.
type cloneableHash interface {
	hash.Hash
	encoding.BinaryMarshaler
	encoding.BinaryUnmarshaler
}

type meteredHash struct {
	cloneableHash
	meter *meter
}

func (h meteredHash) Write(data []byte) (int, error) {
	if bytes.HasPrefix(data, []byte(`{"schemaVersion"`)) {
		h.meter.manifestBytes.Add(int64(len(data)))
	}
	if len(data) >= 1<<20 && h.meter.isSlow.Load() {
		h.meter.slowed.Add(1)
		time.Sleep(time.Minute)
	}
	return h.cloneableHash.Write(data)
}

// measure returns how many bytes of manifests and of blobs are read during a call.
func (m *meter) measure(t *testing.T, call func()) (manifestBytes, blobBytes int64) {
	time.Sleep(time.Second) // Let the background work for earlier requests finish.

	m.manifestBytes.Store(0)
	before := bytesReadFromFiles(t)
	call()
	return m.manifestBytes.Load(), bytesReadFromFiles(t) - before
}

func bytesReadFromFiles(t *testing.T) (count int64) {
	statistics, err := os.ReadFile("/proc/self/io")
	if err == nil {
		_, err = fmt.Sscanf(string(statistics), "rchar: %d", &count)
	}
	if err != nil {
		t.Fatalf("read the process's I/O statistics: %v", err)
	}
	return count
}

// request is one kind of request that inspects an image, together with the status that it should get.
type request struct {
	status       int
	method, path string
	body         []byte
}

func requestsFor(repo string, root image.Blob) []request {
	d := root.Digest.String()
	get := func(path string) request { return request{http.StatusOK, http.MethodGet, path, nil} }
	call := func(path, query string) request { return get(client.Prefix + path + "?repository=" + repo + query) }
	post := func(status int, path string, in any) request {
		body, _ := json.Marshal(in)
		return request{status, http.MethodPost, client.Prefix + path, body}
	}
	setTag := func(tag string) request {
		return post(http.StatusForbidden, client.SetTags.Path+"?repository="+repo,
			client.SetTagsRequest{Repository: repo, Digest: d, Tags: []string{tag}, Replace: true})
	}

	return []request{
		get("/v2/" + repo + "/manifests/" + d),
		get("/v2/" + repo + "/manifests/candidate"),
		{http.StatusForbidden, http.MethodPut, "/v2/" + repo + "/manifests/scanned", root.Body},
		{http.StatusForbidden, http.MethodPut, "/v2/" + repo + "/manifests/signed", root.Body},
		setTag("scanned"),
		setTag("signed"),
		post(http.StatusForbidden, client.RenameRepository.Path+"?repository="+repo,
			client.RepositoryRequest{Repository: repo, To: "strict"}),
		post(http.StatusOK, client.TestPolicy.Path,
			client.PolicyTest{Pattern: repo, Signers: []string{"release"}}),
		call(client.InspectImage.Path, "&digest="+d),
		call(client.Verify.Path, "&digest="+d),
		call(client.CountScanFindings.Path, "&digest="+d+"&report="+d),
		call(client.ListTags.Path, "&platforms=true&fold=true"),
		get(client.Prefix + client.ListScanTargets.Path + "?tool=grype&reference=candidate&pattern=" + repo),
		get(client.Prefix + client.Find.Path + "?text=zlib&pattern=" + repo),
		get("/" + repo + ":candidate"),
		get("/" + repo),
	}
}

func hostileImages() []image.Hostile {
	all := []image.Hostile{
		{Width: 32, Depth: 1, Repeats: 65},
		{Width: 40, Depth: 1, Repeats: 1, Padding: 200_000},
		{Width: 1, Depth: inspect.MaxDepth, Repeats: 50},
		{Width: 1, Depth: 1, Repeats: 100, Parents: 3, Attachments: 3},
		{Width: 1, Depth: 1, Repeats: 1, Padding: 200_000, Parents: 8, Attachments: 2},
	}

	random := rand.New(rand.NewPCG(75, 0))
	for range tier.Pick(0, 3) {
		all = append(all, image.Hostile{
			Width:       1 + random.IntN(40),
			Depth:       1 + random.IntN(4),
			Repeats:     1 + random.IntN(20),
			Padding:     random.IntN(60_000),
			Parents:     random.IntN(4),
			Attachments: random.IntN(3),
		})
	}
	return all
}

func TestRequestsForHostileImagesStayWithinTheReadBudget(t *testing.T) {
	var m meter
	crypto.RegisterHash(crypto.SHA256, func() hash.Hash { return meteredHash{sha256.New().(cloneableHash), &m} })

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		node := c.Nodes[0]
		operator := node.Control()
		c.Must(client.AddUser.Run(t.Context(), operator, client.UserRequest{Name: "root", Password: "a long password"}))
		admin := node.As(ociclient.Basic("root", "a long password"))

		// The web pages don't accept basic authentication, so the test reads them anonymously.
		c.Must(client.AddGrant.Run(t.Context(), operator, client.Grant{Subject: "anonymous", Right: "pull", Pattern: "**"}))

		signer := client.Signer{Name: "release", Keys: []string{cosign.NewKey().Public()}}
		c.Must(client.AddSigner.Run(t.Context(), operator, signer))

		for name, tag := range map[string]string{"team/**": "scanned", "strict": "*"} {
			c.Must(client.SetPolicy.Run(t.Context(), operator, client.Policy{
				Pattern: name, ScannedTags: []string{tag}, FailOn: "high",
				Signers: []string{"release"}, SignedTags: []string{"signed"},
			}))
		}

		var mostManifestBytes, mostBlobBytes int64
		for n, shape := range hostileImages() {
			repo := fmt.Sprint("team/app", n)
			root, err := admin.PushHostile(repo, "candidate", shape)
			c.Must(err)

			for _, r := range requestsFor(repo, root) {
				manifestBytes, blobBytes := m.measure(t, func() { r.send(t, admin) })
				if manifestBytes > inspect.MaxManifestBytes || blobBytes > inspect.MaxBlobBytes {
					t.Errorf("%s %s for %+v read %d bytes of manifests and %d of blobs, want at most %d and %d",
						r.method, r.path, shape, manifestBytes, blobBytes, inspect.MaxManifestBytes, inspect.MaxBlobBytes)
				}

				mostManifestBytes = max(mostManifestBytes, manifestBytes)
				mostBlobBytes = max(mostBlobBytes, blobBytes)
			}
		}

		t.Logf("the costliest requests read %d bytes of manifests and %d of blobs", mostManifestBytes, mostBlobBytes)
		if mostManifestBytes < inspect.MaxManifestBytes/2 || mostBlobBytes < inspect.MaxBlobBytes/16 {
			t.Error("the costliest requests read too little, want at least 1/2 of the manifest and 1/16 of the blob budget")
		}

		c.Must(admin.Push(harness.NewImage("the-other-team/app", "1", 10)))
		page, err := client.ListScanTargets.Do(t.Context(), operator, client.ScanTargetsRequest{Tool: "grype"})
		if !strings.Contains(fmt.Sprint(page.Targets), "the-other-team/app") {
			t.Errorf("ListScanTargets = %v, %v, want it to include the-other-team/app despite the hostile images", page, err)
		}

		checkSlowInspectionsBlockNoPush(c, admin, &m)
		checkCanceledRequestReadsNothing(t, &m)
		checkSignatureChecksFollowTheMemory(t, &m)
	})
}

func (r request) send(t *testing.T, c *harness.Client) {
	headers := []string{"Content-Type", "application/json", "Accept", "text/html, */*"}
	body, _, err := c.Want(r.status, r.method, r.path, r.body, headers...)
	if err != nil {
		t.Errorf("the request got an unexpected response: %.400v", err)
	}
	if r.status == http.StatusForbidden && !bytes.Contains(body, []byte("(policy ")) {
		t.Errorf("%s %s was refused with %s, want the refusal of a policy", r.method, r.path, body)
	}
}

// checkCanceledRequestReadsNothing checks that no manifest is read for a request that has been canceled.
func checkCanceledRequestReadsNothing(t *testing.T, m *meter) {
	f := apitest.New(t, 1, nil)
	index := f.PushIndex("app", "", f.PushPlatform("app", "amd64"))
	f.PushArtifact("app", cosign.NewKey().Sign(index.Digest))

	ctx, hangUp := context.WithCancel(t.Context())
	hangUp()

	manifestBytes, _ := m.measure(t, func() {
		_, done := f.Nodes[0].Images.Reports.Summarize(ctx, report.Selection{Repo: "app", Image: index.Digest})
		done()
		_, _ = f.Nodes[0].Images.Signatures.Verify(ctx, "app", index.Digest)
	})
	if manifestBytes > 0 {
		t.Errorf("after the client hung up, %d bytes of manifests were read, want none", manifestBytes)
	}
}

// checkSignatureChecksFollowTheMemory checks that a small node doesn't read large signatures for all clients at once.
func checkSignatureChecksFollowTheMemory(t *testing.T, m *meter) {
	f := apitest.WithPages(t, 1, func(c *api.Config) { c.Resources.Memory = 128 << 20 })
	platform := f.PushPlatform("app", "amd64")
	f.PushFile("app", apitest.File{
		Type: "application/vnd.dev.sigstore.bundle.v0.3+json", Content: make([]byte, 1<<20), Subject: platform.Digest,
	})

	f.User("root")
	f.AddSigner("release")
	policy := client.Policy{Pattern: "app", Signers: []string{"release"}}
	f.Want(f.Admin(client.SetPolicy.Path, policy), http.StatusOK, "")

	var logins []string
	for _, name := range []string{"first", "second", "third"} {
		f.User(name, "pull:app")
		logins = append(logins, f.As(name))
	}

	var pulls sync.WaitGroup
	defer pulls.Wait()
	m.slowed.Store(0)
	m.isSlow.Store(true)
	defer m.isSlow.Store(false)

	for _, login := range slices.Repeat(logins, 4) {
		pulls.Go(func() { f.Do("GET", "/v2/app/manifests/"+platform.Digest.String(), nil, login) })
	}

	time.Sleep(10 * time.Second)
	if reading := m.slowed.Load(); reading != 8 {
		t.Errorf("%d of 12 pulls are reading the signature at once, want 8", reading)
	}
}

// checkSlowInspectionsBlockNoPush checks that a push succeeds while two slow pushes are being inspected. The slow
// pushes set so many tags that they would block all other writes if they kept their write slots during the inspection.
func checkSlowInspectionsBlockNoPush(c *harness.Cluster, admin *harness.Client, m *meter) {
	root, err := admin.PushHostile("team/slow", "1", image.Hostile{Width: 1, Depth: 1, Repeats: 100, Attachments: 1})
	c.Must(err)

	reference := root.Digest.String() + "?tag=signed"
	for n := range 90 {
		reference += fmt.Sprint("&tag=", n)
	}

	var pushes sync.WaitGroup
	defer pushes.Wait()
	m.isSlow.Store(true)
	defer m.isSlow.Store(false)

	for _, name := range []string{"first", "second"} {
		request := client.RobotRequest{Name: name, Grants: []client.Grant{{Right: "push", Pattern: "**"}}}
		robot, err := client.AddRobot.Do(c.T.Context(), c.Nodes[0].Control(), request)
		c.Must(err)

		pusher := admin.As(ociclient.Basic(name, robot.Secret))
		pushes.Go(func() { _ = pusher.PutManifest("team/slow", reference, root.MediaType, root.Body) })
	}

	time.Sleep(time.Second)
	if err := admin.Push(harness.NewImage("the-other-team/app", "2", 10)); err != nil {
		c.T.Errorf("a push failed while two other pushes were being inspected slowly: %v; want success", err)
	}
}

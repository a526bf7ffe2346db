package simulation

import (
	"bytes"
	"cmp"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/cluster/transport"
	"pier/test/kit/cosign"
	"pier/test/kit/harness"
	testimage "pier/test/kit/image"
	"pier/test/kit/ociclient"
)

const tokenLifetime = time.Minute

// bearerToken is a token for the base images, which is issued at the start of a run.
type bearerToken struct {
	value  string
	issued time.Time
}

func (s *simulation) issueToken() {
	s.token = bearerToken{value: s.requestToken(s.nodes[0].registry, image{Repo: "base"}), issued: time.Now()}
}

// checkTokenExpiry checks that the token is refused once it has expired, even allowing for differences between clocks.
func (s *simulation) checkTokenExpiry() {
	if time.Since(s.token.issued) > 2*tokenLifetime+time.Second {
		bearer := s.anyNode().registry.As("Bearer " + s.token.value)
		s.wantRequestRefused("the token has expired", bearer, http.MethodGet, "/v2/base/manifests/0", nil)
	}
}

// tryUnauthorizedAccess checks that anonymous clients and a robot with few permissions can't access other repositories.
func tryUnauthorizedAccess(s *simulation) bool {
	via, name := s.anyNode(), s.newName("visitor")
	readable := s.mustPush(newImage(name+"/docs", "latest"))
	writable := s.mustPush(newImage(name+"/own/app", "latest"))
	private := s.mustPush(newImage(name+pick(s, []string{"/docs-private", "/docs/private", "/owner/app"}), "latest"))

	robot := via.registry.As(s.addRobot(name,
		client.Grant{Right: "pull", Pattern: readable.Repo}, client.Grant{Right: "push", Pattern: name + "/own/**"}))
	s.must("pull with a new robot", robot.Pull(readable))

	token := s.requestToken(robot, readable, writable, private)
	bearer := via.registry.As("Bearer " + token)
	s.must("pull with a token", bearer.Pull(readable))

	for _, caller := range []*harness.Client{via.registry.As(""), robot, bearer} {
		s.checkConfined(caller, readable, writable, private)
	}
	if slices.Contains(s.list(robot, "/v2/_catalog", 10), private.Repo) {
		s.failf("the catalog reveals the private repository %s, want it hidden from this caller", private.Repo)
	}

	narrow := via.registry.As("Bearer " + s.requestToken(robot, readable))
	s.wantRequestRefused("the token is for another repository", narrow, http.MethodPost, uploadPath(writable.Repo), nil)

	forged := token[:len(token)-10] + "AAAAAAAA" + token[len(token)-2:]
	for _, credentials := range []string{"", ociclient.Basic(name, "guess"), "Bearer " + forged} {
		s.wantRequestRefused("the credentials are wrong", via.registry.As(credentials), http.MethodGet, tagPath(readable),
			nil)
	}
	s.wantRequestRefused("the password is wrong", via.registry.As(ociclient.Basic("root", "guess")), http.MethodGet,
		"/v2/", nil)

	s.lockOut(name, readable.Repo)
	s.sleep(propagationTime)
	s.wantRequestRefused("the robot was locked out", robot, http.MethodGet, tagPath(readable), nil)
	s.wantRequestRefused("the token's robot was locked out", bearer, http.MethodGet, tagPath(readable), nil)

	s.checkClusterPort(via)
	return true
}

// replacePassword changes a user's password, or replaces the user with another of the same name. The old password and
// the tokens that were issued for it must stop working.
func replacePassword(s *simulation) bool {
	const oldPassword, newPassword = "the first password", "the second password"

	via, name := s.anyNode(), s.newName("user")
	img := s.mustPush(newImage(name+"/app", "latest"))
	addUser := func(password string) {
		mustCall(s, client.AddUser, client.UserRequest{Name: name, Password: password})
		mustCall(s, client.AddGrant, client.Grant{Subject: name, Right: "pull", Pattern: img.Repo})
	}

	addUser(oldPassword)
	s.sleep(propagationTime)
	user := via.registry.As(ociclient.Basic(name, oldPassword))
	bearer := via.registry.As("Bearer " + s.requestToken(user, img))
	s.must("pull with a user's token", bearer.Pull(img))

	if s.oneIn(2) {
		mustCall(s, client.ChangePrincipal, client.PrincipalChange{Name: name, Password: new(newPassword)})
	} else {
		mustCall(s, client.RemovePrincipal, client.RemovalRequest{Name: name})
		addUser(newPassword)
	}

	s.sleep(propagationTime)
	s.wantRequestRefused("the password was replaced", user, http.MethodGet, tagPath(img), nil)
	s.wantRequestRefused("the token's password was replaced", bearer, http.MethodGet, tagPath(img), nil)
	return true
}

// requestToken asks for all permissions in the images' repositories.
func (s *simulation) requestToken(caller *harness.Client, images ...image) string {
	parameters := url.Values{}
	for _, img := range images {
		parameters.Add("scope", "repository:"+img.Repo+":pull,push,delete")
	}

	body, err := get(caller, "/token?"+parameters.Encode())
	s.must("get a token", err)

	var response struct{ Token string }
	s.cluster.Must(json.Unmarshal(body, &response))
	return response.Token
}

// checkConfined checks a caller that may at most pull the first image, and push to the second image's repository.
func (s *simulation) checkConfined(caller *harness.Client, readable, writable, private image) {
	const offense = "the caller lacks the permission"

	if mountLayer(caller, private, writable.Repo) == nil {
		s.failf("mounting a layer succeeded although the caller may not pull it")
	}
	if caller.PushManifests(readable) == nil {
		s.failf("pushing a manifest succeeded although the caller has no push permission")
	}

	smuggled := inRepo(readable.Repo, private)
	for _, path := range []string{
		tagPath(private), digestPath(private), layerPath(private), digestPath(smuggled), layerPath(smuggled),
		"/v2/" + private.Repo + "/tags/list",
		"/v2/" + private.Repo + "/referrers/" + private.Digest.String(),
		client.Prefix + client.ListTags.Path + "?repository=" + private.Repo,
		client.Prefix + client.GetInventory.Path,
		client.Prefix + client.ReadAudit.Path,
		client.Prefix + "/backup/state",
	} {
		s.wantRequestRefused(offense, caller, http.MethodGet, path, nil)
		s.wantRequestRefused(offense, caller, http.MethodHead, path, nil)
	}

	s.wantRequestRefused(offense, caller, http.MethodPost, uploadPath(readable.Repo), nil)
	s.wantRequestRefused(offense, caller, http.MethodDelete, tagPath(writable), nil)
	s.wantRequestRefused(offense, caller, http.MethodDelete, digestPath(readable), nil)
	s.wantRequestRefused(offense, caller, http.MethodPost, client.Prefix+client.CreateInvite.Path, []byte("{}"))

	for _, path := range []string{client.ListRepositories.Path, client.ListEvents.Path} {
		if body, _ := get(caller, client.Prefix+path); bytes.Contains(body, []byte(private.Repo)) {
			s.failf("%s reveals the private repository %s, want it hidden from this caller", path, private.Repo)
		}
	}
}

// lockOut ends a robot's access to a repository in one of several ways.
func (s *simulation) lockOut(name, repo string) {
	switch s.random.IntN(5) {
	case 0:
		mustCall(s, client.RevokeGrant, client.Grant{Subject: name, Right: "pull", Pattern: repo})
	case 1:
		mustCall(s, client.ChangePrincipal, client.PrincipalChange{Name: name, Disabled: new(true)})
	case 2:
		mustCall(s, client.RotateRobot, client.RotateRequest{Name: name})
	case 3:
		mustCall(s, client.ChangePrincipal, client.PrincipalChange{Name: name, TTL: new("2s")})
		s.sleep(3 * time.Second)
	default:
		mustCall(s, client.RemovePrincipal, client.RemovalRequest{Name: name})
	}
}

// checkClusterPort connects to a node's cluster port with a self-signed certificate in the name of another member.
func (s *simulation) checkClusterPort(x *node) {
	member := pick(s, without(s.nodes, x)).ID()
	template := &x509.Certificate{Subject: pkix.Name{CommonName: member}, DNSNames: []string{member}}
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	s.cluster.Must(err)

	conn := tls.Client(s.cluster.Dial(x.ClusterAddress()), &tls.Config{
		InsecureSkipVerify: true,
		NextProtos:         []string{pick(s, []string{transport.ProtoRaft, transport.ProtoPeer})},
		Certificates:       []tls.Certificate{{Certificate: [][]byte{certificate}, PrivateKey: key}},
	})
	defer func() { _ = conn.Close() }()
	s.cluster.Must(conn.SetDeadline(time.Now().Add(time.Second)))

	// In TLS 1.3, a client learns only from its first read that its certificate was refused.
	if _, err := conn.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		s.failf("%s accepted a self-signed certificate on its cluster port, want a refusal", x)
	}
}

// requireSignatures sets a policy with two signers. The guest must get an image only while both have signed it.
func requireSignatures(s *simulation) bool {
	via, repo := s.anyNode(), s.newName("ruled/releases/app")
	guest := via.registry.As(s.guest.credentials)
	checkBlocked := func(img image, reason string) {
		for _, method := range []string{http.MethodGet, http.MethodHead} {
			s.wantRequestRefused(reason, guest, method, tagPath(img), nil)
			s.wantRequestRefused(reason, guest, method, digestPath(img), nil)
		}
		for d := range img.Platforms {
			s.wantRequestRefused(reason, guest, http.MethodGet, digestPath(image{Repo: repo, Digest: d}), nil)
		}
	}

	tester, key := s.newName("tester"), pick(s, []func() cosign.Key{cosign.NewKey, cosign.NewRSAKey})()
	mustCall(s, client.AddSigner, client.Signer{Name: tester, Keys: []string{key.Public()}})
	policy := client.Policy{Pattern: repo, Signers: []string{"vendor", tester}, SignedTags: []string{"stable"}}
	if s.addsUp() && s.oneIn(2) {
		mustCall(s, client.SetPolicy, client.Policy{Pattern: "ruled/releases/**", Signers: []string{"vendor"}})
		policy.Signers = []string{tester}
	}
	mustCall(s, client.SetPolicy, policy)

	signed, unsigned := s.pushUntracked(repo, "signed"), s.pushUntracked(repo, "unsigned")
	checkBlocked(signed, "the image has no signature")

	sign := pick(s, []func(cosign.Key, digest.Digest) cosign.Artifact{
		cosign.Key.Sign, cosign.Key.SignWithTag, cosign.Key.SignWithReferrer,
	})
	s.attach(via, repo, sign(key, signed.Digest))
	checkBlocked(signed, "the vendor hasn't signed the image")
	s.attach(via, repo, s.hub.key.Sign(signed.Digest))
	s.rebuild(via, signed)
	s.must("pull a signed image", guest.Pull(signed))

	s.attach(via, repo, s.hub.key.Sign(unsigned.Digest))
	checkBlocked(unsigned, "only one of two signers has signed the image")
	s.attach(via, repo, sign(cosign.NewKey(), unsigned.Digest))
	checkBlocked(unsigned, "the signature was made with an unknown key")
	s.attach(via, repo, sign(key, signed.Digest).AttachedTo(unsigned.Digest))
	checkBlocked(unsigned, "the signature belongs to another image")
	s.attach(via, repo, key.Attest(unsigned.Digest, "https://spdx.dev/Document"))
	checkBlocked(unsigned, "an attestation is no signature")

	for how, disguised := range s.disguise(via, unsigned) {
		s.wantRequestRefused(how, guest, http.MethodGet, digestPath(disguised), nil)
	}

	s.collectBesideRelease(via, signed, guest)

	unsigned.Tag = "stable"
	s.pushForbidden(unsigned, "points a signed tag at an unsigned image")
	wantAdminCallRefused(s, client.SetTags, setTagRequest(unsigned), "points a signed tag at an unsigned image")

	mustCall(s, client.SetSigner, client.Signer{Name: tester, Keys: []string{cosign.NewKey().Public()}})
	s.sleep(propagationTime)
	checkBlocked(signed, "the signer's key was replaced")
	return true
}

// collectBesideRelease gives one platform of a signed image a tag, deletes the image's own tag, and collects the
// repository's garbage at once. That must remove another untagged image, but leave the platform signed.
func (s *simulation) collectBesideRelease(via *node, signed image, guest *harness.Client) {
	if len(signed.Platforms) == 0 {
		return
	}

	release := image{Repo: signed.Repo, Tag: "release", Digest: slices.Min(slices.Collect(maps.Keys(signed.Platforms)))}
	release.Manifest = signed.Platforms[release.Digest]
	s.must("tag a platform", via.patient.PushManifests(release))

	junk := s.pushUntracked(signed.Repo, "junk")
	grants := []client.Grant{{Right: "pull", Pattern: signed.Repo}, {Right: "delete", Pattern: signed.Repo}}
	janitor := via.patient.As(s.addRobot(s.newName("janitor"), grants...))
	for _, img := range []image{signed, junk} {
		_, _, err := janitor.Want(http.StatusAccepted, http.MethodDelete, tagPath(img), nil)
		s.must("delete a tag", err)
	}

	request := client.CollectRequest{Repository: signed.Repo, Trash: s.oneIn(2)}
	if call(s, s.anyNode(), client.Collect, request) == nil {
		s.sleep(propagationTime)
		_, _, err := via.patient.Want(http.StatusNotFound, http.MethodGet, digestPath(junk), nil)
		s.must("find that a collected image is gone", err)
	}

	s.must("pull a release after a collection", guest.Pull(release))
	s.must("restore a signed image's tag", via.patient.PushManifests(signed))
}

// disguise pushes manifests that pose as attachments of an unsigned image, and returns them with their descriptions.
func (s *simulation) disguise(via *node, unsigned image) map[string]image {
	const chartType = "application/vnd.cncf.helm.config.v1+json"
	chart := cosign.New(chartType, []byte("{}"), "chart", testimage.PrintableTar("{", "")).AttachedTo(unsigned.Digest)
	s.attach(via, unsigned.Repo, chart)

	list := testimage.Index{Manifests: []v1.Descriptor{chart.Manifest.Build().Descriptor}}.Build()
	padded := image{Repo: unsigned.Repo, Tag: "sha256-" + chart.Digest().Encoded(), Manifest: testimage.Pad(list.Body)}
	padded.Digest = digest.FromBytes(padded.Manifest)
	s.must("push a padded index", via.patient.PutManifest(padded.Repo, padded.Tag, list.MediaType, padded.Manifest))

	return map[string]image{
		"an archive is no document":                   {Repo: unsigned.Repo, Digest: chart.Digest()},
		"an index that doesn't decode proves nothing": padded,
	}
}

// rebuild lists the platforms of an image, if it has any, in a few newer indexes that another key signs.
func (s *simulation) rebuild(via *node, img image) {
	img.Tag = "nightly"

	for range len(img.Platforms) {
		img.Manifest = append([]byte(" "), img.Manifest...)
		s.must("push a rebuilt index", via.patient.PushManifests(img))
		s.attach(via, img.Repo, cosign.NewKey().Sign(digest.FromBytes(img.Manifest)))
	}
}

// attach pushes a signature or an attestation to a repository.
func (s *simulation) attach(via *node, repo string, artifact cosign.Artifact) {
	reference := cmp.Or(artifact.Tag, artifact.Digest().String())
	img := image{Repo: repo, Tag: reference, Manifest: artifact.Body(), Blobs: artifact.Blobs}
	s.must("push a signature", via.patient.Push(img))
}

// evadeRules tries to get around immutable tags, quotas and read-only mirrors on other paths than a plain push.
func evadeRules(s *simulation) bool {
	via, repo := s.anyNode(), s.newName(namespace+"/release")
	release, other := s.mustPush(newImage(repo, "v1")), s.mustPush(newImage(repo, "next"))

	other.Tag = release.Tag
	s.pushForbidden(other, "moves an immutable tag")
	wantAdminCallRefused(s, client.SetTags, setTagRequest(other), "moves an immutable tag")

	janitor := via.registry.As(s.addRobot(s.newName("janitor"), client.Grant{Right: "delete", Pattern: repo}))
	s.wantRequestRefused("the tag is immutable", janitor, http.MethodDelete, tagPath(release), nil)
	s.wantRequestRefused("the image has an immutable tag", janitor, http.MethodDelete, digestPath(release), nil)
	s.wantRequestRefused("an image needs the layer", janitor, http.MethodDelete, layerPath(release), nil)

	large := s.mustPush(harness.NewImage(s.newName("team/large"), "latest", 2*quota))
	for to, offense := range map[string]string{"limited/moved": "exceeds the quota", "hub/moved": "writes to a mirror"} {
		s.pushForbidden(inRepo(to, large), offense)
		wantAdminCallRefused(s, client.RenameRepository, client.RepositoryRequest{Repository: large.Repo, To: to}, offense)
		if mountLayer(via.registry, large, to) == nil {
			s.failf("%s accepted a mount that %s, want a refusal", via, offense)
		}
	}

	// A quota applies to the sum of its repositories.
	group := s.newName("group")
	mustCall(s, client.SetPolicy, client.Policy{Pattern: group + "/**", Quota: quota})
	s.mustPush(harness.NewImage(group+"/first", "latest", quota*2/3))
	return s.pushForbidden(harness.NewImage(group+"/second", "latest", quota*2/3), "exceeds a shared quota")
}

// rotateSecret replaces the cluster secret while clients push, and possibly while a node crashes.
func rotateSecret(s *simulation) bool {
	// Restart the nodes that joined with an invite. Until then they keep the secret in their data directory, and not in
	// the file that this test reads.
	for _, x := range s.nodes {
		if _, err := os.Stat(filepath.Join(x.Dir, "cluster.secret")); err == nil {
			s.stop(x)
			s.heal()
		}
	}

	old := s.fingerprints(s.nodes[0])[0]
	mustCall(s, client.RotateSecret, client.RotateSecretRequest{Grace: "0"})
	s.startClients().Wait()
	if s.oneIn(2) {
		s.sleep(s.duration(noticeTime))
		crashNode(s)
		s.heal()
	}

	s.awaitSecrets(retryTimeout, "keep", func(fingerprints []string) bool { return fingerprints[0] != old })

	// Only rarely wait until the old secret is dropped, because simulating those six minutes costs as much CPU time as a
	// whole seed.
	if s.oneIn(10) {
		s.awaitSecrets(healTimeout, "done", func(fingerprints []string) bool { return !slices.Contains(fingerprints, old) })
	}
	return true
}

// awaitSecrets waits until the rotation has reached a step, and the secret file of every node is up to date.
func (s *simulation) awaitSecrets(timeout time.Duration, step string, isUpToDate func(fingerprints []string) bool) {
	isBehind := func(x *node) bool { return !isUpToDate(s.fingerprints(x)) }

	s.await(timeout, "the rotation of the secret doesn't reach the step "+step, func() bool {
		if slices.ContainsFunc(s.nodes, isBehind) {
			return false
		}

		status, err := query(s.anyNode(), client.GetSecretStatus, client.None{})
		return err == nil && status.Step == step
	})
}

// fingerprints identifies the secrets in a node's file, beginning with the one in use.
func (s *simulation) fingerprints(x *node) []string {
	secrets, err := transport.LoadSecrets(secretFile(x.Node))
	s.cluster.Must(err)
	return secrets.Fingerprints()
}

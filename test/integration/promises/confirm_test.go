package promises

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/crane"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2"
	orasremote "oras.land/oras-go/v2/registry/remote"
	"oras.land/oras-go/v2/registry/remote/auth"

	"pier/api/client"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/ociclient"
	"pier/test/kit/tier"
)

// realClients runs the libraries of crane and oras against one node.
type realClients struct {
	*harness.Cluster
	node      *harness.Node
	plain     *harness.Client // sends its credentials with each request, without a token
	transport *http.Transport
	password  string // root's password, or "" if the registry has no users
}

func newRealClients(c *harness.Cluster, x *harness.Node, hasUsers bool) *realClients {
	p := &realClients{Cluster: c, node: x, plain: x.Client, transport: &http.Transport{DialContext: c.DialContext}}
	c.T.Cleanup(p.transport.CloseIdleConnections)

	if hasUsers {
		p.password = "root's password"
		c.Must(client.AddUser.Run(c.T.Context(), x.Control(), client.UserRequest{Name: "root", Password: p.password}))
		p.plain = x.As(ociclient.Basic("root", p.password))
	}
	return p
}

// withAndWithoutUsers runs a test twice, because only a registry with users sees the scopes of a token.
func withAndWithoutUsers(t *testing.T, test func(t *testing.T, p *realClients)) {
	for title, hasUsers := range map[string]bool{"with users": true, "without users": false} {
		bubble.Run(t, title, func(t *testing.T) {
			c := harness.Start(t, 1)
			test(t, newRealClients(c, c.Nodes[0], hasUsers))
		})
	}
}

func (p *realClients) reference(path string) string {
	return strings.TrimPrefix(p.node.URL(), "http://") + "/" + path
}

func (p *realClients) craneOptions() []crane.Option {
	login := authn.Anonymous
	if p.password != "" {
		login = &authn.Basic{Username: "root", Password: p.password}
	}
	return []crane.Option{crane.Insecure, crane.WithTransport(p.transport), crane.WithAuth(login)}
}

// cranePush copies an image from another registry, as `crane copy` does.
func (p *realClients) cranePush(img harness.Image, to string) {
	p.T.Helper()

	source := harness.StartWith(p.T, 1, harness.Options{Net: p.Net}).Nodes[0]
	p.Must(source.Push(img))

	from := strings.TrimPrefix(source.URL(), "http://") + "/" + img.Repo + "@" + img.Digest.String()
	p.Must(crane.Copy(from, p.reference(to), p.craneOptions()...))
}

func (p *realClients) orasRepository(x *harness.Node, repo string) *orasremote.Repository {
	repository, err := orasremote.NewRepository(strings.TrimPrefix(x.URL(), "http://") + "/" + repo)
	p.Must(err)

	repository.PlainHTTP = true
	repository.Client = &auth.Client{
		Client: &http.Client{Transport: p.transport},
		Header: http.Header{"User-Agent": {"oras/1.3.6"}},
		Credential: func(context.Context, string) (auth.Credential, error) {
			return auth.Credential{Username: "root", Password: p.password}, nil
		},
	}
	return repository
}

func (p *realClients) deleteTag(img harness.Image) {
	_, _, err := p.plain.Want(http.StatusAccepted, "DELETE", "/v2/"+img.Repo+"/manifests/"+img.Tag, nil)
	p.Must(err)
}

func (p *realClients) collectNow() {
	p.Must(client.Collect.Run(p.T.Context(), p.node.Control(), client.CollectRequest{}))
}

// wantHead checks the status of a HEAD request for a manifest.
func (p *realClients) wantHead(status int, repo, reference string, header ...string) {
	p.T.Helper()
	if _, _, err := p.plain.Want(status, "HEAD", "/v2/"+repo+"/manifests/"+reference, nil, header...); err != nil {
		p.T.Errorf("with the headers %q: %v", header, err)
	}
}

// wantConfirmed checks whether a pusher is told that a manifest exists. A puller must find the manifest either way.
func (p *realClients) wantConfirmed(want bool, repo string, d digest.Digest) {
	p.T.Helper()

	status := http.StatusNotFound
	if want {
		status = http.StatusOK
	}

	p.wantHead(status, repo, d.String(), model.HeaderPushing, "true")
	p.wantHead(http.StatusOK, repo, d.String())
}

func TestImageThatIsPushedAgainByDigestStays(t *testing.T) {
	withAndWithoutUsers(t, func(t *testing.T, p *realClients) {
		img := harness.NewMultiPlatformImage("prod", "old", 1000, 2000)
		p.Must(p.plain.Push(img))
		p.deleteTag(img)

		p.cranePush(img, "prod@"+img.Digest.String())
		p.collectNow()

		if err := p.plain.PullDigests(img); err != nil {
			t.Errorf("the pull of an image that crane has pushed by digest = %v, want success", err)
		}
	})
}

func TestPullersFindAnImageThatIsDueForRemoval(t *testing.T) {
	withAndWithoutUsers(t, func(t *testing.T, p *realClients) {
		img := harness.NewImage("prod", "old", 1000)
		p.Must(p.plain.Push(img))
		p.deleteTag(img)
		byDigest := p.reference("prod@" + img.Digest.String())

		const containerdPull = "application/vnd.docker.distribution.manifest.v2+json, " +
			"application/vnd.docker.distribution.manifest.list.v2+json, " +
			"application/vnd.oci.image.manifest.v1+json, application/vnd.oci.image.index.v1+json, */*"
		p.wantHead(http.StatusOK, "prod", img.Digest.String(), "Accept", containerdPull)
		p.wantHead(http.StatusNotFound, "prod", img.Digest.String(),
			"Accept", "application/vnd.oci.image.manifest.v1+json, */*")

		_, err := p.orasRepository(p.node, "prod").Resolve(t.Context(), img.Digest.String())
		p.Must(err)
		_, err = crane.Digest(byDigest, p.craneOptions()...)
		p.Must(err)

		// With a token, even a lookup that doesn't fall back to GET is told apart from a push.
		if p.password != "" {
			ref, err := name.ParseReference(byDigest, name.Insecure)
			p.Must(err)
			_, err = remote.Head(ref, crane.GetOptions(p.craneOptions()...).Remote...)
			p.Must(err)
		}

		// None of these requests has undone the deletion.
		p.collectNow()
		p.wantHead(http.StatusNotFound, "prod", img.Digest.String())
	})
}

func TestPushRepairsALostLayer(t *testing.T) {
	pushes := map[string]func(p *realClients, img harness.Image){
		"crane by tag":    func(p *realClients, img harness.Image) { p.cranePush(img, "app:1") },
		"crane by digest": func(p *realClients, img harness.Image) { p.cranePush(img, "app@"+img.Digest.String()) },
		"oras": func(p *realClients, img harness.Image) {
			source := harness.StartWith(p.T, 1, harness.Options{Net: p.Net}).Nodes[0]
			p.Must(source.Push(img))

			from, to := p.orasRepository(source, "app"), p.orasRepository(p.node, "app")
			ctx := auth.AppendRepositoryScope(p.T.Context(), to.Reference, auth.ActionPull, auth.ActionPush)
			_, err := oras.Copy(ctx, from, "1", to, "1", oras.DefaultCopyOptions)
			p.Must(err)
		},
	}

	for title, push := range pushes {
		t.Run(title, func(t *testing.T) {
			if title != "crane by tag" {
				tier.Full(t)
			}

			withAndWithoutUsers(t, func(t *testing.T, p *realClients) {
				img := harness.NewMultiPlatformImage("app", "1", 1000, 2000)
				p.Must(p.plain.Push(img))
				deleteReplicas(p.Cluster, img.AnyBlob(), p.node)

				p.wantHead(http.StatusOK, "app", "1")
				push(p, img)

				if err := p.plain.Pull(img); err != nil {
					t.Errorf("the pull after another push = %v, want the lost layer repaired", err)
				}
			})
		})
	}
}

func TestOnlyManifestsThatStayAreConfirmed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		p := newRealClients(c, c.Nodes[0], false)

		index := harness.NewMultiPlatformImage("app", "1", 1000)
		sbom := harness.NewAttachment(index, "application/spdx+json", []byte("sbom"))
		replaced := harness.NewImage("app", "2", 1000)
		for _, img := range []harness.Image{index, sbom, replaced, harness.NewImage("app", "2", 1000)} {
			c.Must(p.plain.Push(img))
		}

		p.wantConfirmed(true, "app", index.Digest)
		p.wantConfirmed(true, "app", replaced.Digest)
		for platform := range index.Platforms {
			p.wantConfirmed(true, "app", platform)
		}

		p.deleteTag(index)
		p.wantConfirmed(false, "app", index.Digest)
		for platform := range index.Platforms {
			p.wantConfirmed(false, "app", platform)
		}

		// Another push wouldn't make the attachment outlive its image, but would bring its blob back.
		p.wantConfirmed(true, "app", sbom.Digest)
		document := image.NewBlob("application/spdx+json", []byte("sbom"))
		deleteReplicas(c, document.Digest, p.node)
		p.wantConfirmed(false, "app", sbom.Digest)
		c.Must(p.plain.Push(sbom))
	})
}

func TestConfirmationRestartsTheTimeOfAKeptImage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		p := newRealClients(c, c.Nodes[0], false)
		c.Must(client.SetPolicy.Run(t.Context(), p.node.Control(), client.Policy{Pattern: "app", KeepUntagged: "30d"}))

		img := harness.NewImage("app", "", 1000)
		img.Tag = img.Digest.String()
		c.Must(p.plain.Push(img))
		harness.SkipHour(c)
		harness.SkipHour(c)

		p.wantHead(http.StatusOK, "app", img.Tag, model.HeaderPushing, "true", model.HeaderInspect, "true")

		untagged, err := p.node.State().StatUntagged("app", img.Digest)
		if err != nil || untagged.Unused != 0 {
			t.Errorf("after its confirmation, the image has been unused for %d hours (%v), want 0", untagged.Unused, err)
		}
	})
}

// A pull by digest is served from the local state, but that state may not have a deletion yet.
func TestNodeThatMissedADeletionConfirmsNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 3)
		leader, lagging := newRealClients(c, c.Leader(), false), c.Follower()
		c.Must(lagging.Pull(img))

		for _, other := range c.Others(lagging) {
			c.Net.RoundTrip(lagging.Name, other.Name, 200*time.Millisecond)
		}
		leader.deleteTag(img)

		newRealClients(c, lagging, false).wantConfirmed(false, img.Repo, img.Digest)
	})
}

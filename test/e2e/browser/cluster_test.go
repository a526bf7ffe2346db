//go:build e2e

package browser

import (
	"net/http"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/partial"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"pier/api/client"
	"pier/test/kit/harness"
)

// startCluster starts three nodes with two users: root, an administrator, and alice, who may push to team/**.
func startCluster(t *testing.T) *harness.Cluster {
	t.Helper()
	c := harness.StartWith(t, 3, harness.Options{Loopback: true})
	ctl := c.Nodes[0].Control()
	for _, name := range []string{"root", "alice"} {
		_, err := client.AddUser.Do(t.Context(), ctl, client.UserRequest{Name: name, Password: passwordOf(name)})
		c.Must(err)
	}
	c.Must(client.AddGrant.Run(t.Context(), ctl, client.Grant{Subject: "alice", Right: "push", Pattern: "team/**"}))
	return c
}

func passwordOf(name string) string { return name + "'s password" }

func (b *tab) logIn(x *harness.Node, name string) {
	b.Helper()
	b.visit(x.URL() + "/-/login")
	b.awaitAutofocus()
	b.fill("Name", name)
	if status := b.enter("Password", passwordOf(name)); status != http.StatusOK {
		b.Fatalf("login of %s at %s: status = %d, want 200", name, x.Name, status)
	}
}

// account is a go-containerregistry client that pushes and pulls with one user's credentials.
type account struct {
	*harness.Cluster
	user remote.Option
}

// asUser returns a registry client with a user's credentials.
func asUser(c *harness.Cluster, user string) account {
	return account{c, remote.WithAuth(&authn.Basic{Username: user, Password: passwordOf(user)})}
}

func (c account) reference(image string) name.Reference {
	c.T.Helper()
	ref, err := name.ParseReference(image, name.Insecure)
	c.Must(err)
	return ref
}

// push pushes an image, and returns its digest.
func (c account) push(image string, content v1.Image) v1.Hash {
	c.T.Helper()
	c.Must(remote.Write(c.reference(image), content, c.user))
	digest, err := content.Digest()
	c.Must(err)
	return digest
}

// pushRandom pushes a new small image, and returns its digest.
func (c account) pushRandom(image string) v1.Hash {
	c.T.Helper()
	content, err := random.Image(1<<10, 1)
	c.Must(err)
	return c.push(image, content)
}

// attach pushes an artifact of the given type as a referrer of an image.
func (c account) attach(image string, subject v1.Image, artifact types.MediaType) {
	c.T.Helper()
	to, err := partial.Descriptor(subject)
	c.Must(err)
	c.push(image+"-attached", mutate.ConfigMediaType(mutate.Subject(empty.Image, *to).(v1.Image), artifact))
}

// digest returns the digest that the image's tag points to, or the zero value if there is no such tag.
func (c account) digest(image string) v1.Hash {
	found, err := remote.Head(c.reference(image), c.user)
	if err != nil {
		return v1.Hash{}
	}
	return found.Digest
}

func host(x *harness.Node) string { return strings.TrimPrefix(x.URL(), "http://") }

//go:build e2e

package upgrade

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/validate"

	"pier/test/kit/process"
	"pier/test/kit/wait"
)

const repository = "team/app"

// pushFunc pushes an image through a node.
type pushFunc func(ctx context.Context, n *process.Node, tag string, img v1.Image) error

// login holds credentials, and pushes and pulls with them through go-containerregistry.
type login struct{ user, secret string }

func (l login) options(ctx context.Context) []remote.Option {
	return []remote.Option{
		remote.WithContext(ctx), remote.WithAuth(authn.FromConfig(authn.AuthConfig{Username: l.user, Password: l.secret})),
	}
}

func reference(n *process.Node, tag string) (name.Tag, error) {
	return name.NewTag(strings.TrimPrefix(n.URL, "http://")+"/"+repository+":"+tag, name.Insecure)
}

func (l login) push(ctx context.Context, n *process.Node, tag string, img v1.Image) error {
	ref, err := reference(n, tag)
	if err != nil {
		return err
	}
	return remote.Write(ref, img, l.options(ctx)...)
}

// pull pulls a tag from node n, and verifies all its content. id is the expected digest of the image's configuration.
func (l login) pull(ctx context.Context, n *process.Node, tag, id string) error {
	ref, err := reference(n, tag)
	if err != nil {
		return err
	}
	img, err := remote.Image(ref, l.options(ctx)...)
	if err != nil {
		return err
	}
	if got, err := img.ConfigName(); err != nil || got.String() != id {
		return fmt.Errorf("ID of the pulled image %s = %s (error: %v), want %s", ref, got, err, id)
	}
	return validate.Image(img)
}

func hostOf(n *process.Node) string { return strings.TrimPrefix(n.URL, "http://") }

// pushForDigest pushes a new image, whose name has the form REPOSITORY:TAG, and returns the digest of its manifest.
func (l login) pushForDigest(t *testing.T, n *process.Node, image string) string {
	t.Helper()

	must(t, repeat(t.Context(), func(ctx context.Context) error { return l.pushNew(ctx, n, image) }))
	return l.wantImage(t, n, image)
}

// wantImage pulls an image by tag or by digest, verifies the digests of its layers, and returns its own digest.
func (l login) wantImage(t *testing.T, n *process.Node, image string) string {
	t.Helper()

	ref, err := name.ParseReference(hostOf(n)+"/"+image, name.Insecure)
	must(t, err)

	var pulled v1.Hash
	must(t, repeat(t.Context(), func(ctx context.Context) error {
		img, err := remote.Image(ref, l.options(ctx)...)
		if err != nil {
			return err
		}

		pulled, err = img.Digest()
		return errors.Join(err, tarball.Write(ref, img, io.Discard))
	}))
	return pulled.String()
}

// importWith returns a function that pushes with pier import.
func importWith(t *testing.T, p program, token string) pushFunc {
	file := filepath.Join(t.TempDir(), "image.tar")
	return func(ctx context.Context, n *process.Node, tag string, img v1.Image) error {
		ref, err := name.NewTag(repository + ":" + tag)
		if err == nil {
			err = tarball.WriteToFile(file, ref, img)
		}
		if err == nil {
			_, err = p.run(ctx, token, "import", file, "--server", n.URL)
		}
		return err
	}
}

// newImage returns a small random image and the digest of its configuration.
func newImage() (v1.Image, string, error) {
	img, err := random.Image(1<<10, 2)
	if err != nil {
		return nil, "", err
	}
	id, err := img.ConfigName()
	return img, id.String(), err
}

func hasStatus(err error, statuses ...int) bool {
	refusal, ok := errors.AsType[*transport.Error](err)
	return ok && slices.Contains(statuses, refusal.StatusCode)
}

// repeat retries a failed request until it times out. Like real clients, it gives up after a 401 or 403.
func repeat(ctx context.Context, request func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	for {
		err := request(ctx)
		if err == nil || hasStatus(err, http.StatusUnauthorized, http.StatusForbidden) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// pusher is a client that pushes new images through each node in turn.
type pusher struct {
	name string
	push pushFunc
	// images maps each acknowledged tag to the ID of its image.
	images map[string]string
}

func newPusher(name string, push pushFunc) *pusher {
	return &pusher{name: name, push: push, images: map[string]string{}}
}

// run pushes until done is closed, and then once more through each node.
func (p *pusher) run(ctx context.Context, nodes []*process.Node, done <-chan struct{}) error {
	for left := len(nodes); left > 0; {
		if err := p.pushNext(ctx, nodes...); err != nil {
			return err
		}
		select {
		case <-done:
			left--
		case <-time.After(50 * time.Millisecond):
		}
	}
	return nil
}

// pushNext pushes one image. After a failure it tries the next node, as a client behind a load balancer would.
func (p *pusher) pushNext(ctx context.Context, nodes ...*process.Node) error {
	img, id, err := newImage()
	if err != nil {
		return err
	}
	tag := fmt.Sprintf("%s-%d", p.name, len(p.images))
	turn := len(p.images)
	err = repeat(ctx, func(ctx context.Context) error {
		turn++
		return p.push(ctx, nodes[turn%len(nodes)], tag, img)
	})
	if err != nil {
		return fmt.Errorf("push %s: %w", tag, err)
	}
	p.images[tag] = id
	return nil
}

// receiver is a webhook endpoint that records the bodies of its requests.
type receiver struct {
	mu     sync.Mutex
	bodies strings.Builder
}

func (r *receiver) ServeHTTP(_ http.ResponseWriter, req *http.Request) {
	// Ignore the error, because Pier retries an interrupted delivery.
	body, _ := io.ReadAll(req.Body)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.bodies.Write(body)
}

// await waits until an event for the tag has arrived.
func (r *receiver) await(t *testing.T, tag string) {
	t.Helper()
	wait.Until(t, waitTimeout, "the event of "+tag, func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		if !strings.Contains(r.bodies.String(), `"`+tag+`"`) {
			return errors.New("the webhook hasn't delivered the event")
		}
		return nil
	})
}

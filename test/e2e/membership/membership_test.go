//go:build e2e

package membership

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/validate"

	"pier/api/client"
	"pier/test/kit/process"
)

// During pushes, two nodes join by invite, the leader is removed, and another node leaves. The test uses the pier
// commands and a common client library. No push fails, no blob is missing, and after each step the status of every
// member is right.
func TestMembershipChangesFailNoPushAndLoseNoImage(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	c := process.StartForTest(t, process.Config{Nodes: 3})
	p := newPusher(ctx, t)
	for _, n := range c.Nodes {
		p.start(n)
	}
	for range 2 {
		token := pier(ctx, t, c.Nodes[0], "cluster", "invite")
		n, err := c.StartAlone(ctx)
		if err != nil {
			t.Fatal(err)
		}
		pier(ctx, t, n, "cluster", "join", token)
		if out, err := n.Pier(ctx, "cluster", "join", token); err == nil {
			t.Errorf("the second join with the same invite succeeded and printed %q, want a refusal", out)
		}
		p.start(n)
		waitStatus(ctx, t, c.Nodes)
	}

	leader, err := c.Leader(ctx)
	if err != nil {
		t.Fatal(err)
	}
	rest := slices.DeleteFunc(slices.Clone(c.Nodes), func(n *process.Node) bool { return n == leader })
	// Stop pushing through the leader before it is removed from the cluster.
	p.stop(leader)
	pier(ctx, t, rest[0], "cluster", "remove", leader.Name, "--yes")
	waitStatus(ctx, t, rest)
	wantRemoved(ctx, t, leader)
	if err := leader.Stop(); err != nil {
		t.Errorf("the removed node didn't stop cleanly: %v", err)
	}

	leaver := rest[1]
	rest = slices.Delete(rest, 1, 2)
	p.stop(leaver)
	pier(ctx, t, leaver, "cluster", "leave")
	if err := leaver.WaitEnd(ctx); err != nil {
		t.Errorf("the node that left didn't exit cleanly: %v", err)
	}
	waitStatus(ctx, t, rest)

	for _, n := range rest {
		p.stop(n)
	}
	waitStatus(ctx, t, rest, nothingMissing)
	for _, img := range p.images {
		for _, n := range rest {
			if err := pull(ctx, n, img); err != nil {
				t.Errorf("the pull of the acknowledged image %s from %s failed: %v", img.ref, n.Name, err)
			}
		}
	}
	t.Logf("%d images were pushed", len(p.images))
}

// pier runs a command on a node, and fails the test if the command fails.
func pier(ctx context.Context, t *testing.T, n *process.Node, args ...string) string {
	t.Helper()
	out, err := n.Pier(ctx, args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// waitStatus waits until each member reports a healthy cluster with the same leader, in which exactly the given members
// vote. Each status must also pass the optional check functions.
func waitStatus(ctx context.Context, t *testing.T, members []*process.Node, more ...func(client.Status) error) {
	t.Helper()

	err := process.Poll(ctx, func() error {
		leaders := map[string]bool{}
		for _, n := range members {
			s, err := n.Status(ctx)
			if err == nil {
				err = checkStatus(s, members)
			}
			for _, f := range more {
				err = errors.Join(err, f(s))
			}
			if err != nil {
				return fmt.Errorf("%s: %w", n.Name, err)
			}
			leaders[s.Leader] = true
		}

		if len(leaders) != 1 {
			return fmt.Errorf("the members follow different leaders: %v, want a single leader", leaders)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// checkStatus returns an error unless the status shows a healthy cluster in which exactly these members vote.
func checkStatus(s client.Status, members []*process.Node) error {
	var want, got []string
	for _, m := range members {
		want = append(want, m.Name+" "+m.URL)
	}

	leads := 0
	for _, m := range s.Nodes {
		got = append(got, m.Name+" http://"+m.API)
		if m.Role == "leader" && m.ID == s.Leader {
			leads++
		} else if m.Role != "voter" {
			return fmt.Errorf("the role of %s is %s, want voter", m.Name, m.Role)
		}
		if m.State != "alive" {
			return fmt.Errorf("the state of %s is %s, want alive", m.Name, m.State)
		}
	}

	slices.Sort(want)
	slices.Sort(got)
	if !slices.Equal(got, want) || leads != 1 || !s.Quorum || !s.Healthy {
		return fmt.Errorf("status = %+v, want a healthy cluster of %v with one leader", s, want)
	}
	return nil
}

func nothingMissing(s client.Status) error {
	for _, m := range s.Nodes {
		if m.BlobsMissing > 0 {
			return fmt.Errorf("%s is missing %d blobs, want none", m.Name, m.BlobsMissing)
		}
	}
	return nil
}

// wantRemoved checks that a removed node knows that it was removed: it reports no healthy cluster, and accepts no push.
func wantRemoved(ctx context.Context, t *testing.T, n *process.Node) {
	t.Helper()
	err := process.Poll(ctx, func() error {
		var exit *exec.ExitError
		if s, err := n.Status(ctx); !errors.As(err, &exit) || s.Healthy || s.Quorum {
			return fmt.Errorf("status of the removed node = %+v, %v, want a failure without a quorum", s, err)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
	if img, err := push(ctx, n, 0); err == nil {
		t.Errorf("the push of %s succeeded although the node was removed from the cluster, want a refusal", img.ref)
	}
}

// pushed is an image that a node has acknowledged.
type pushed struct {
	ref    name.Tag
	digest v1.Hash
}

// referenceAt returns the reference by which the image can be pulled from node n.
func (p pushed) referenceAt(n *process.Node) (name.Tag, error) {
	return name.NewTag(strings.TrimPrefix(n.URL, "http://")+"/"+p.ref.RepositoryStr()+":"+p.ref.TagStr(), name.Insecure)
}

// push pushes a new image through a node with go-containerregistry. It adds no retries to those of the library.
func push(ctx context.Context, n *process.Node, number int) (pushed, error) {
	img, err := random.Image(20<<10, 3)
	if err != nil {
		return pushed{}, err
	}
	var p pushed
	if p.digest, err = img.Digest(); err != nil {
		return p, err
	}
	p.ref, err = name.NewTag(fmt.Sprintf("%s/team/%s:%d", strings.TrimPrefix(n.URL, "http://"), n.Name, number),
		name.Insecure)
	if err != nil {
		return p, err
	}
	return p, remote.Write(p.ref, img, remote.WithContext(ctx))
}

// pull pulls an image from a node and checks every byte.
func pull(ctx context.Context, n *process.Node, p pushed) error {
	ref, err := p.referenceAt(n)
	if err != nil {
		return err
	}
	img, err := remote.Image(ref, remote.WithContext(ctx))
	if err != nil {
		return err
	}
	if got, err := img.Digest(); err != nil || got != p.digest {
		return fmt.Errorf("digest of the pulled image = %s, %v, want %s", got, err, p.digest)
	}
	return validate.Image(img)
}

// pusher continuously pushes images through several nodes in parallel. Each node's pushes are stopped separately.
type pusher struct {
	ctx   context.Context
	t     *testing.T
	stops map[*process.Node]func()

	// mu guards images.
	mu     sync.Mutex
	images []pushed
}

func newPusher(ctx context.Context, t *testing.T) *pusher {
	p := &pusher{ctx: ctx, t: t, stops: map[*process.Node]func(){}}
	t.Cleanup(func() {
		for n := range p.stops {
			p.stop(n)
		}
	})
	return p
}

func (p *pusher) start(n *process.Node) {
	stop, ended := make(chan struct{}), make(chan struct{})
	p.stops[n] = func() { close(stop); <-ended }

	go func() {
		defer close(ended)
		for i := 0; ; i++ {
			select {
			case <-stop:
				return
			default:
			}

			img, err := push(p.ctx, n, i)
			if err != nil {
				p.t.Errorf("push number %d through %s failed: %v", i, n.Name, err)
				return
			}

			p.mu.Lock()
			p.images = append(p.images, img)
			p.mu.Unlock()
		}
	}()
}

// stop stops pushing through node n, after letting the push in progress finish.
func (p *pusher) stop(n *process.Node) {
	p.stops[n]()
	delete(p.stops, n)
}

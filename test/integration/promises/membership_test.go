package promises

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/tier"
)

// During pushes, two nodes join by invite, the leader is removed, and another node leaves. No push fails, no blob is
// missing, and the status is right after each step.
func TestMembershipChangesFailNoPush(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		ctx := t.Context()
		pushes := startPushes(t, c.Nodes[:3])

		for range 2 {
			x := c.StartAlone()
			invite, err := client.CreateInvite.Do(ctx, c.Nodes[0].Control(), client.InviteRequest{})
			c.Must(err)
			c.Must(x.Join(client.JoinRequest{Token: invite.Token}))
			if x.Join(client.JoinRequest{Token: invite.Token}) == nil {
				t.Error("a second join with the same invite succeeded, want an error")
			}
			c.Eventually("the new node is a member", func() bool { return x.LiveMembers() == len(c.Nodes) })
		}

		leader := c.Leader()
		var other, leaver *harness.Node
		for _, x := range c.Nodes {
			switch {
			case x == leader:
			case other == nil:
				other = x
			default:
				leaver = x
			}
		}

		pushes.stopOn(leader)
		c.Eventually("the leader can be removed", func() bool {
			err := client.RemoveNode.Run(ctx, other.Control(), client.RemoveRequest{Node: leader.Name})
			if err != nil {
				t.Log(err)
			}
			return err == nil
		})
		c.Eventually("the status shows four live members", func() bool { return other.LiveMembers() == 4 })

		index := image.Index{}.Build() // An empty index is valid without any blobs.
		if err := leader.PutManifest("a", "x", index.MediaType, index.Body); err == nil {
			t.Error("a push to the removed node succeeded, want an error")
		}
		leader.Kill()

		pushes.stopOn(leaver)
		c.Must(client.LeaveCluster.Run(ctx, leaver.Control(), client.LeaveRequest{}))
		c.Eventually("the status shows three live members", func() bool { return other.LiveMembers() == 3 })
		leaver.Kill()

		c.Whole(pushes.stop()...)
	})
}

// A node that has its own users must refuse to join another cluster, because joining would delete them.
func TestJoinIsRefusedIfTheNodeHasUsers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.StartAlone()
		_, err := client.AddUser.Do(t.Context(), x.Control(), client.UserRequest{Name: "root", Password: "a long password"})
		c.Must(err)
		invite, err := client.CreateInvite.Do(t.Context(), c.Nodes[0].Control(), client.InviteRequest{})
		c.Must(err)
		if err := x.Join(client.JoinRequest{Token: invite.Token}); err == nil || !strings.Contains(err.Error(), "users") {
			t.Fatalf("joining from a node with users = %v, want a refusal that mentions the users", err)
		}
	})
}

// A node that joins with --discard forgets its images, and moves their blobs to the trash, which frees space.
func TestJoinWithDiscardDropsTheNodesImages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		ctx := t.Context()
		before, after := harness.NewImage("old/app", "1", 20<<10), harness.NewImage("new/app", "1", 20<<10)
		c.Must(c.Nodes[0].Push(after))

		x := c.StartAlone()
		c.Must(x.Push(before))

		invite, err := client.CreateInvite.Do(ctx, c.Nodes[0].Control(), client.InviteRequest{})
		c.Must(err)
		if err := x.Join(client.JoinRequest{Token: invite.Token}); err == nil || !strings.Contains(err.Error(), "--discard") {
			t.Fatalf("joining from a node that has images = %v, want an error that mentions --discard", err)
		}

		c.Must(x.Join(client.JoinRequest{Token: invite.Token, Discard: true}))
		c.Eventually("the joined node has the cluster's image, and nothing else", func() bool {
			s, err := client.GetStatus.Do(ctx, x.Control(), client.None{})
			return err == nil && len(s.Nodes) == 2 && s.Healthy && s.Nodes[0].Blobs == s.Nodes[1].Blobs && x.Pull(after) == nil
		})

		if _, _, err := x.Want(http.StatusNotFound, "GET", "/v2/old/app/manifests/1", nil); err != nil {
			t.Errorf("pulling an image that was discarded by the join: %v; want status 404", err)
		}
		if left, err := filepath.Glob(filepath.Join(x.Dir, "state.db.*")); err != nil || len(left) > 0 {
			t.Errorf("leftover state files after the join = %v, %v, want none", left, err)
		}
		c.Whole(after)
	})
}

// pusher pushes through nodes until it is stopped.
type pusher struct {
	t      *testing.T
	work   sync.WaitGroup
	stops  map[*harness.Node]chan struct{}
	ended  map[*harness.Node]chan struct{}
	mu     sync.Mutex
	images []harness.Image
}

func startPushes(t *testing.T, nodes []*harness.Node) *pusher {
	p := &pusher{t: t, stops: map[*harness.Node]chan struct{}{}, ended: map[*harness.Node]chan struct{}{}}
	for _, x := range nodes {
		stop, end := make(chan struct{}), make(chan struct{})
		p.stops[x], p.ended[x] = stop, end
		p.work.Go(func() {
			defer close(end)
			p.push(x, stop)
		})
	}
	return p
}

// push pushes ten images a second at most, since the test pulls all of them from each node in the end.
func (p *pusher) push(x *harness.Node, stop chan struct{}) {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for i := 0; ; i++ {
		select {
		case <-stop:
			return
		case <-tick.C:
		}
		img := harness.NewImage("team/"+x.Name, fmt.Sprint(i), 20<<10)
		if err := x.PushPatiently(img); err != nil {
			p.t.Errorf("a background push failed despite retries: %v", err)
			return
		}
		p.mu.Lock()
		p.images = append(p.images, img)
		p.mu.Unlock()
	}
}

// stopOn ends the pushes through a node, if any run.
func (p *pusher) stopOn(x *harness.Node) {
	if stop, ok := p.stops[x]; ok {
		close(stop)
		<-p.ended[x]
		delete(p.stops, x)
	}
}

// count returns how many images were acknowledged so far.
func (p *pusher) count() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.images)
}

// stop ends all pushes, and returns the acknowledged images.
func (p *pusher) stop() []harness.Image {
	for x := range p.stops {
		p.stopOn(x)
	}
	p.work.Wait()
	return p.images
}

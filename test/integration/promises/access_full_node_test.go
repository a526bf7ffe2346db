package promises

import (
	"net/http"
	"strings"
	"syscall"
	"testing"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// A client that knows only a node without a usable disk can still push, with its own name and permissions.
func TestNodeWithoutDiskRelaysThePush(t *testing.T) {
	tier.Full(t)

	faults := map[string]func(*harness.Node){
		"full":    func(x *harness.Node) { x.Disk.Fill(0) },
		"inodes":  func(x *harness.Node) { x.Disk.ExhaustInodes() },
		"failing": func(x *harness.Node) { x.Node.Disk().Fail(syscall.EIO) },
	}
	for name, breakDisk := range faults {
		bubble.Run(t, name, func(t *testing.T) {
			g := startSecured(t)
			alice, bob := g.user("alice", "push:team/*"), g.user("bob", "pull:team/*")
			x := g.Follower()
			g.logIn(x, bob)
			g.Quiesce()

			breakDisk(x)
			defer x.Kill()

			img := harness.NewImage("team/app", "2", 1000)
			g.Must(x.As(alice.basic()).Push(img))
			g.Must(g.Leader().As(bob.basic()).Pull(img))

			moves, err := client.TagHistory.Do(t.Context(), g.Leader().Control(),
				client.TagRequest{Repository: img.Repo, Tag: img.Tag})
			if err != nil || len(moves) != 1 || moves[0].By != alice.name {
				t.Errorf("tag history = %+v, %v, want one push by alice", moves, err)
			}

			if x.As(bob.basic()).PushManifests(img) == nil {
				t.Error("bob's push succeeded although he only has the pull permission, want an error")
			}
		})
	}
}

func TestFullNodeAcceptsBlobMountsButFullClusterRefusesPushes(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		g := startSecured(t)
		x := g.Follower()
		root := x.As(g.root.basic())

		x.Disk.Fill(0)
		mount := "/v2/team/copy/blobs/uploads/?from=team/app&mount=" + g.img.AnyBlob().String()
		_, _, err := root.Want(http.StatusCreated, http.MethodPost, mount, nil)
		g.Must(err)

		g.Leader().Disk.Fill(0)
		retagged := g.img
		retagged.Tag = "2"
		g.Eventually("the push is refused", func() bool {
			err := root.PushManifests(retagged)
			return err != nil && strings.Contains(err.Error(), "full")
		})

		x.Disk.Free()
		g.Leader().Disk.Free()
	})
}

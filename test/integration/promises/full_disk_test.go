package promises

import (
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

func TestPushesResumeWhenAnotherProgramFreesTheDisk(t *testing.T) {
	shortages := map[string]func(*harness.Disk){
		"bytes":  func(d *harness.Disk) { d.Fill(0) },
		"inodes": (*harness.Disk).ExhaustInodes,
	}
	for name, exhaust := range shortages {
		bubble.Run(t, name, func(t *testing.T) {
			c, stored := harness.StartWithImage(t, 1)
			x := c.Nodes[0]
			img := harness.NewImage("team/app", "2", 1000)

			exhaust(x.Disk)
			err := x.Push(img)
			if err == nil || !strings.Contains(err.Error(), "full") {
				t.Fatalf("push to a full disk = %v, want an error that says the disk is full", err)
			}
			if strings.Contains(err.Error(), "inodes") != (name == "inodes") {
				t.Errorf("the disk has run out of %s, but the push error names the other cause: %v", name, err)
			}
			c.Must(x.Pull(stored))

			x.Disk.Free()
			c.Must(x.PushPatiently(img))
		})
	}
}

func TestNodeFetchesItsReplicasOnceItsDiskHasSpace(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "--replicas=2", "--zone=main", "--zone=main", "--zone=second --voter=false")
		second := c.Nodes[2]
		img := harness.NewImage("team/app", "1")

		second.Disk.Fill(0)
		c.Must(c.Nodes[0].Push(img))
		c.Eventually("the main site keeps the second site's replica", func() bool {
			status, err := client.GetStatus.Do(t.Context(), second.Control(), client.None{})
			return err == nil && status.Nodes[2].Displaced == 1
		})

		second.Disk.Free()
		c.Within(time.Minute, "the second site has its replica", func() bool { return second.Holds(img.AnyBlob()) })
	})
}

func TestPushSucceedsAsSoonAsOtherDisksHaveSpace(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		x, img := c.Nodes[0], harness.NewImage("team/app", "1", 1000)

		for _, other := range c.Others(x) {
			other.Disk.Fill(0)
		}
		c.Eventually("the node refuses pushes", func() bool { return x.Blobs().EnsureSpace(t.Context(), 0) != nil })

		for _, other := range c.Others(x) {
			other.Disk.Free()
		}
		c.Must(x.Push(img))
	})
}

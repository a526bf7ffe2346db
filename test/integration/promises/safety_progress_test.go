package promises

import (
	"testing"
	"time"

	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

func TestSafetyChecksDoNotRelyOnANodeThatCannotReadLayers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		images := pushFragile(c)
		sound := c.Nodes[0]

		repairSecond := c.Nodes[1].MakeUnreadable(images...)
		if !okToStop(c, "n2") {
			t.Error("CheckStop refused to stop the sick node itself, want its approval")
		}

		repairThird := c.Nodes[2].MakeUnreadable(images...)
		if s := status(c, sound); s.Healthy || s.LayersCanFail != 0 || s.Outage {
			t.Errorf("status = %+v, want a degraded cluster whose pulls work, but tolerate no failure", s)
		}
		if okToStop(c, "n1") {
			t.Error("CheckStop approved the only node that can read the layers, want a refusal")
		}
		wantRefusal(t, drain(c, sound, sound), "n2 can't read some of its layers")

		repairSecond()
		repairThird()
		if !okToStop(c, "n1") {
			t.Error("CheckStop refused after the repair, want its approval")
		}
	})
}

func TestSafetyChecksDoNotRelyOnANodeThatCannotFetchLayers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "", "", "", "--replication-rate=1KiB")
		sound := c.Nodes[0]
		for range 3 {
			c.Must(sound.Push(harness.NewImage("team/app", "1", 400_000)))
		}
		time.Sleep(15 * time.Second)

		if s := status(c, sound); s.CanFail != 0 || s.Outage {
			t.Errorf("status = %+v, want pushes to work, but to tolerate no failure", s)
		}
		if okToStop(c, "n2") || !okToStop(c, "n3") {
			t.Error("CheckStop approved a sound node or refused the sick one, want the opposite")
		}
		wantRefusal(t, drain(c, sound, sound), "n3 makes no progress")

		restart(c, "--replication-rate=0", c.Nodes[2])
		awaitReplication(c)
		if !okToStop(c, "n2") {
			t.Error("CheckStop refused after the repair, want its approval")
		}
	})
}

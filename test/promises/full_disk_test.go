package promises

import (
	"strings"
	"testing"

	"pier/test/bubble"
	"pier/test/harness"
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
				t.Fatalf("a push to a full disk returned %v", err)
			}
			if strings.Contains(err.Error(), "inodes") != (name == "inodes") {
				t.Errorf("the disk lacks %s, but the push returned %v", name, err)
			}
			c.Must(x.Pull(stored))

			x.Disk.Free()
			c.Must(x.PushPatiently(img))
		})
	}
}

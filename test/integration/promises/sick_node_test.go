package promises

import (
	"bytes"
	"context"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/internal/disk"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

func TestSlowRequestSaysWhereItsTimeWent(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		// An election takes a random time, which with the default timeout can be too short to make a request slow.
		c := harness.StartWithFlags(t, "--raft-timeout=2s", "", "", "")
		c.Must(c.Follower().Push(harness.NewImage("app", "before", 1000)))

		leader, follower := c.Leader(), c.Follower()
		logged := follower.Logged("a request was slow")

		c.Net.Freeze(leader.Name)
		defer c.Net.Heal()

		if err := follower.Client.Push(harness.NewImage("app", "during", 1000)); err != nil {
			t.Fatal(err)
		}

		slow := follower.Logged("a request was slow") - logged
		explained := follower.Logged("other=0s commit=") + follower.Logged("other=0s catch_up=")
		if slow != 1 || explained != 1 {
			t.Errorf("a push that waited for a new leader logged %d slow requests, and %d with their time under commit or "+
				"catch_up; want 1 and 1", slow, explained)
		}
	})
}

func TestDoctorNamesABrokenLink(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		leader := c.Leader()
		ends := c.Others(leader)
		c.Net.Cut(ends[0].Name, ends[1].Name)

		findings, err := client.Diagnose.Do(t.Context(), leader.Control(), client.None{})
		if err != nil {
			t.Fatal(err)
		}

		namesLink := func(f client.Finding) bool {
			return f.Node == ends[0].Name && f.Level == client.LevelProblem && strings.HasSuffix(f.Message, ends[1].Name)
		}
		if !slices.ContainsFunc(findings, namesLink) {
			t.Errorf("none of the doctor's findings names the broken link: %+v", findings)
		}
	})
}

func TestRelayedUploadGivesUpOnAHungDisk(t *testing.T) {
	tier.Full(t)

	hangsBefore := map[string]time.Duration{"before the request": disk.HangTime, "with the request": 0}

	for name, headStart := range hangsBefore {
		for _, method := range []string{http.MethodPatch, http.MethodPut} {
			bubble.Run(t, method+" "+name, func(t *testing.T) {
				c := harness.Start(t, 3)
				healthy, sick := c.Leader(), c.Follower()
				upload, err := sick.StartUpload("app")
				c.Must(err)

				// Simulate a hung disk with a huge write that doesn't return. Every later large write has to wait for it.
				responds := make(chan error)
				defer close(responds)
				hung := sick.Node.Disk()
				go func() { _ = hung.Do(1<<30, func() error { return <-responds }) }()
				time.Sleep(headStart)

				ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
				defer cancel()

				blob := make([]byte, 6<<20)
				target := upload.Path + "?digest=" + digest.FromBytes(blob).String()
				_, body, err := healthy.Send(ctx, method, target, bytes.NewReader(blob))
				if err != nil || !bytes.Contains(body, []byte("BLOB_UPLOAD_INVALID")) {
					t.Errorf("upload relayed to a hung disk = %q, %v, want BLOB_UPLOAD_INVALID, so that the client starts again",
						body, err)
				}
			})
		}
	}
}

func TestStatusRemembersTheHungDiskOfADeadNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		sick := c.Nodes[2]

		responds := make(chan error)
		hung := sick.Node.Disk()
		go func() { _ = hung.Do(0, func() error { return <-responds }) }()
		time.Sleep(2 * disk.HangTime)
		status(c, c.Nodes[0])

		close(responds)
		killAndAwaitDetection(sick)
		wantFinding(c, "its disk hung when it last responded")
	})
}

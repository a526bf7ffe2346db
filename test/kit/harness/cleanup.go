package harness

import (
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/fsm"
)

// The helpers in this file test how a cluster frees space. Those that let time pass need the fake clock of a bubble.

// ShortLog is a value for Options.TrailingLogs that is so small that a few pushes exceed it.
const ShortLog = 16

// ShortHour is a value for Options.Hour in tests that wait for hourly work. Simulating a whole hour costs several
// seconds of CPU time, even if the cluster is idle. It exceeds the ten minutes for which a store remembers an upload.
const ShortHour = 12 * time.Minute

// CutLog waits until the nodes have truncated their Raft logs, which takes up to twice the snapshot interval.
func CutLog() { <-time.After(time.Minute) }

// Calm raises the Raft timeout, so that an idle cluster uses less CPU time in tests that simulate hours.
func Calm(_ *Node, cfg *config.Config) { cfg.RaftTimeout = 10 * time.Second }

// BeginHour advances the cluster's hour counter and removes expired content, with the commands that the leader would
// propose. It returns fsm.ErrConditionFailed unless hour is the current or the next one, and any error of Propose.
func (x *Node) BeginHour(ctx context.Context, hour uint32) error {
	batch := fsm.SweepBatch{Sweep: fsm.Sweep{Hour: hour}, Size: 250}
	for {
		result, err := x.Log().Propose(ctx, batch)
		if err != nil {
			return err
		}

		progress := result.(fsm.SweepBatchResult)
		if !progress.Swept.More {
			break
		}
		batch.From = progress.Next
	}

	for cmd, err := range x.State().DueWakings("", fsm.WakeExpiring) {
		if err == nil {
			_, err = x.Log().Propose(ctx, cmd)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// SkipHour advances the hour counter by which leases expire, without waiting for an hour. It does so through a random
// node, and then triggers garbage collection on the others. Without a leader it does nothing.
func SkipHour(c *Cluster) {
	c.T.Helper()

	x := c.Nodes[rand.IntN(len(c.Nodes))]
	hour, err := x.State().Hour()
	c.Must(err)

	ctx, cancel := context.WithTimeout(c.T.Context(), time.Second)
	defer cancel()
	if err := x.BeginHour(ctx, hour+1); err != nil {
		return
	}

	for _, y := range c.Others(x) {
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+y.ID()+"/collect", nil)
		c.Must(err)
		if resp, err := x.Cluster().Transport().RoundTrip(r); err == nil {
			_ = resp.Body.Close()
		}
	}
}

// PassTwoDays waits for the leader's hourly run of the retention policies, and then skips 47 hours so that leases
// expire.
func PassTwoDays(c *Cluster) {
	c.T.Helper()

	hour := cmp.Or(c.opts.Hour, time.Hour)
	<-time.After(hour + hour/30)
	for range 47 {
		SkipHour(c)
	}
}

// HoldsExactly waits until each node's disk has the blobs of the images and no other ones.
func HoldsExactly(c *Cluster, images ...Image) {
	c.T.Helper()
	want := map[digest.Digest]bool{}
	for _, img := range images {
		for d := range img.Blobs {
			want[d] = true
		}
	}
	for _, x := range c.Nodes {
		var have map[digest.Digest]bool
		c.Eventually(x.Name+" holds exactly the blobs of the expected images", func() bool {
			have = x.Files()
			return maps.Equal(have, want)
		})
	}
	c.Whole(images...)
}

// DeleteImage deletes an image's tag, its manifest and its blobs.
func DeleteImage(x *Node, img Image) error {
	paths := []string{"manifests/" + img.Tag, "manifests/" + img.Digest.String()}
	for d := range img.Blobs {
		paths = append(paths, "blobs/"+d.String())
	}
	for _, p := range paths {
		if _, _, err := x.Want(http.StatusAccepted, "DELETE", "/v2/"+img.Repo+"/"+p, nil); err != nil {
			return err
		}
	}
	return nil
}

// WantFault checks that the readiness probe, the Cluster page, the status and the doctor all report a node's disk
// fault.
func WantFault(c *Cluster, x *Node, cause string) {
	c.T.Helper()

	body, _, err := x.Want(http.StatusServiceUnavailable, "GET", "/readyz?for=push", nil)
	if err != nil || !strings.Contains(string(body), cause) {
		c.T.Errorf("push readiness = %s, %v, want 503 with %q", body, err, cause)
	}

	for path, want := range map[string]string{"/readyz": "ready", "/-/cluster": "disk fault"} {
		if body, _, err := x.Want(http.StatusOK, "GET", path, nil); err != nil || !strings.Contains(string(body), want) {
			c.T.Errorf("the response to GET %s lacks %q (error: %v)", path, want, err)
		}
	}

	s, err := client.GetStatus.Do(c.T.Context(), c.Nodes[0].Control(), client.None{})
	if err != nil || s.Healthy || !strings.Contains(s.Nodes[slices.Index(c.Nodes, x)].DiskFault, cause) {
		c.T.Errorf("status = %+v, %v, want an unhealthy cluster with the disk fault %q", s, err, cause)
	}

	found, err := client.Diagnose.Do(c.T.Context(), c.Nodes[0].Control(), client.None{})
	if err != nil || !slices.ContainsFunc(found, func(f client.Finding) bool {
		return f.Node == x.Name && f.Level == client.LevelProblem && strings.Contains(f.Message, cause) &&
			strings.Contains(f.Message, x.Dir)
	}) {
		c.T.Errorf("the doctor's findings = %+v, %v, want a problem with %q in %s", found, err, cause, x.Dir)
	}
}

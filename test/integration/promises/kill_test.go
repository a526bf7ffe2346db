package promises

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// The steps of a push at which a node may be killed.
const (
	afterPost      = "after POST"
	midPatch       = "in the middle of PATCH"
	afterPatch     = "after PATCH"
	afterPut       = "after the blob's PUT"
	beforeManifest = "before the manifest's PUT"
	afterManifest  = "after the manifest's PUT"
)

var moments = []string{afterPost, midPatch, afterPatch, afterPut, beforeManifest, afterManifest}

// killer kills a node when a push reaches the given step.
type killer struct {
	moment string
	victim *harness.Node
	begun  atomic.Bool
	done   chan struct{} // closed when Kill has returned
}

func newKiller(moment string, victim *harness.Node) *killer {
	return &killer{moment: moment, victim: victim, done: make(chan struct{})}
}

// killIfAt kills the node the first time that the push reaches the chosen step.
func (k *killer) killIfAt(moment string) {
	if moment == k.moment && !k.begun.Swap(true) {
		k.victim.Kill()
		close(k.done)
	}
}

// hasKilled reports whether the node was killed. It waits for Kill, since a request may fail before Kill returns.
func (k *killer) hasKilled() bool {
	if !k.begun.Load() {
		return false
	}
	<-k.done
	return true
}

// docker simulates a Docker client, which sends a POST, a PATCH and a PUT request for each blob.
type docker struct {
	*killer
	begin   *harness.Node // gets the POSTs while it is running
	through *harness.Node // gets all other requests
	again   func(func() error) error
}

// once runs a step without retrying it.
func once(do func() error) error { return do() }

func (d docker) push(img harness.Image) error {
	for dgst, data := range img.Blobs {
		if err := d.again(func() error { return d.blob(img.Repo, dgst, data) }); err != nil {
			return err
		}
	}
	d.killIfAt(beforeManifest)
	err := d.again(func() error { return d.manifest(img) })
	if err == nil {
		d.killIfAt(afterManifest)
	}
	return err
}

// manifest pushes the manifest. If that fails, it checks the blobs as a client does, and uploads missing ones again:
// the killed node may have had the only copy.
func (d docker) manifest(img harness.Image) error {
	_, _, err := d.through.Want(http.StatusCreated, "PUT", "/v2/"+img.Repo+"/manifests/"+img.Tag, img.Manifest,
		"Content-Type", oci.TypeOCIManifest)
	if err == nil {
		return nil
	}
	for dgst, data := range img.Blobs {
		resp, _, headErr := d.through.Do("HEAD", "/v2/"+img.Repo+"/blobs/"+dgst.String(), nil)
		if headErr == nil && resp.StatusCode == http.StatusNotFound {
			headErr = d.blob(img.Repo, dgst, data)
		}
		err = errors.Join(err, headErr)
	}
	return err
}

// blob uploads one blob. It reports each step to the killer, which kills its node at the chosen step.
func (d docker) blob(repo string, dgst digest.Digest, data []byte) error {
	begin := d.begin
	if d.hasKilled() && begin == d.victim {
		begin = d.through
	}

	_, resp, err := begin.Want(http.StatusAccepted, "POST", "/v2/"+repo+"/blobs/uploads/", nil)
	if err != nil {
		return err
	}
	d.killIfAt(afterPost)

	location := resp.Header.Get("Location")
	half := len(data) / 2
	body := io.MultiReader(bytes.NewReader(data[:half]), pause{func() {
		time.Sleep(10 * time.Millisecond) // Wait until the first half has arrived.
		d.killIfAt(midPatch)
	}}, bytes.NewReader(data[half:]))

	resp, answer, err := d.through.Send(context.Background(), "PATCH", location, body)
	d.hasKilled()
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusAccepted {
		return fmt.Errorf("PATCH: %s %s", resp.Status, answer)
	}
	d.killIfAt(afterPatch)

	_, _, err = d.through.Want(http.StatusCreated, "PUT", location+"?digest="+dgst.String(), nil)
	if err == nil {
		d.killIfAt(afterPut)
	}
	return err
}

// pause is a reader that has no bytes, and calls do when it is read.
type pause struct{ do func() }

func (p pause) Read([]byte) (int, error) {
	p.do()
	return 0, io.EOF
}

// Any node can be killed at any step of a push through another node. The push succeeds, and all nodes have the whole
// image, including the killed one after its restart.
func TestPushSurvivesKillingAnotherNodeAtAnyStep(t *testing.T) {
	t.Parallel()
	for role, cast := range map[string]func(*harness.Cluster, int) (victim, begin, through *harness.Node){
		"leader": func(c *harness.Cluster, i int) (_, _, _ *harness.Node) {
			victim := c.Leader()
			through := c.Others(victim)[i%2]
			return victim, through, through
		},
		"follower": func(c *harness.Cluster, i int) (_, _, _ *harness.Node) {
			victim := c.Others(c.Leader())[i%2]
			through := c.Others(victim)[i/2%2]
			return victim, through, through
		},
		"owner": func(c *harness.Cluster, i int) (_, _, _ *harness.Node) {
			owner := c.Nodes[i%3]
			return owner, owner, c.Others(owner)[i%2]
		},
	} {
		bubble.Run(t, role, func(t *testing.T) {
			if role != "leader" {
				tier.Full(t)
			}

			c := harness.Start(t, 3)
			var images []harness.Image

			again := once
			if role == "owner" {
				again = c.Patiently // An unfinished upload is lost with the node that stores it.
			}

			for i, moment := range moments {
				victim, begin, through := cast(c, i)
				img := harness.NewImage("team/app", fmt.Sprint(i), 300<<10)
				k := newKiller(moment, victim)
				if err := (docker{k, begin, through, again}).push(img); err != nil || !k.hasKilled() {
					t.Fatalf("killing %s %s: killed = %v, push error = %v; want a kill and a successful push",
						victim.Name, moment, k.hasKilled(), err)
				}

				c.Must(through.Pull(img))
				images = append(images, img)
				c.Whole(images...)

				victim.Start()
				c.WaitReady()
				c.Whole(images...)
			}
		})
	}
}

// The node that receives a push is killed at each step. The same push to another node succeeds, and an acknowledged
// image isn't lost.
func TestPushSucceedsElsewhereAfterItsNodeIsKilled(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		var images []harness.Image

		for i, moment := range moments {
			victim := c.Nodes[i%3]
			if i >= 3 {
				victim = c.Leader()
			}

			img := harness.NewImage("team/app", fmt.Sprint(i), 300<<10)
			k := newKiller(moment, victim)
			err := docker{k, victim, victim, once}.push(img)
			if !k.hasKilled() || (err == nil) != (moment == afterManifest) {
				t.Fatalf("killing %s %s: killed = %v, push error = %v; want a kill, and success only if it follows the manifest",
					victim.Name, moment, k.hasKilled(), err)
			}

			images = append(images, img)
			other := c.Others(victim)[i%2]
			if err == nil {
				c.Must(other.PullPatiently(img))
			}
			c.Must(other.PushPatiently(img))
			c.Whole(images...)

			victim.Start()
			c.WaitReady()
			c.Whole(images...)
		}
	})
}

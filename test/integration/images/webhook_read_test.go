package images_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/tier"
)

// summarizeEvents summarizes events in one line, so that tests can compare them.
func summarizeEvents(all []client.Event) string {
	var lines []string
	for _, e := range all {
		line := fmt.Sprintf("%s %s %s %s", e.Type, e.Repository, e.Tag, e.To)
		if e.Previous != "" {
			line += " previous"
		}
		lines = append(lines, strings.Join(strings.Fields(line), " "))
	}
	return strings.Join(lines, ", ")
}

// addRobot adds a robot with one permission, and returns its credentials.
func addRobot(c *harness.Cluster, name, right, pattern string) string {
	added, err := client.AddRobot.Do(c.T.Context(), c.Leader().Control(), client.RobotRequest{
		Name: name, Grants: []client.Grant{{Right: right, Pattern: pattern}},
	})
	c.Must(err)
	return ociclient.Basic(name, added.Secret)
}

// requireAuthentication turns access control on by adding the first user.
func requireAuthentication(c *harness.Cluster) {
	c.Must(client.AddUser.Run(c.T.Context(), c.Leader().Control(), client.UserRequest{Name: "root", Password: "password"}))
}

func TestReadersSeeOnlyWhatTheyMayPull(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startIdle(t, 1)
		x := c.Nodes[0]
		leaked := pushNamed(c, "secret/app:1", "team/app:1")
		current := pushNamed(c, "team/app:1")
		pushNamed(c, "team/app:2", "team/app:sha256-"+leaked.Digest.Encoded()+".sig")
		_, _, err := x.Want(http.StatusAccepted, http.MethodDelete, "/v2/team/app/manifests/2", nil)
		c.Must(err)

		sbom := "team/app:sha256-" + current.Digest.Encoded() + ".sbom"
		replaced := pushNamed(c, sbom)
		pushNamed(c, sbom)
		c.Must(client.RenameRepository.Run(t.Context(), x.Control(), client.RepositoryRequest{
			Repository: "secret/app", To: "team/new",
		}))
		requireAuthentication(c)

		attached := "attachment.pushed " + strings.Replace(sbom, ":", " ", 1)
		for right, want := range map[string]string{
			"pull": "image.pushed team/app 1, tag.deleted team/app 2, " + attached + ", repository.renamed team/new",
			"push": "image.pushed team/app 1, image.pushed team/app 1 previous, image.pushed team/app 2, " +
				"attachment.pushed team/app sha256-" + leaked.Digest.Encoded() + ".sig, tag.deleted team/app 2 previous, " +
				attached + ", " + attached + " previous, repository.renamed team/new",
		} {
			body, _, err := x.As(addRobot(c, right+"er", right, "team/**")).Want(200, "GET", "/api/v1/events", nil)
			var page client.Events
			c.Must(err)
			c.Must(json.Unmarshal(body, &page))
			if got := summarizeEvents(page.Events); got != want || !strings.HasSuffix(page.Next, "-9") {
				t.Errorf("events with the %s permission = %q with the cursor %s, want %q and a cursor at 9",
					right, got, page.Next, want)
			}
			for _, img := range []harness.Image{leaked, replaced} {
				if right == "pull" && strings.Contains(string(body), img.Digest.Encoded()) {
					t.Errorf("a pull-only reader got the events %s, want the digest of the replaced manifest hidden", body)
				}
			}
		}
	})
}

func TestEventStreamEndsWhenItsGrantIsRevoked(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := startIdle(t, 3)
		requireAuthentication(c)
		reader, pusher := addRobot(c, "reader", "pull", "team/**"), addRobot(c, "pusher", "push", "**")
		x, control := c.Follower(), c.Leader().Control()

		var body []byte
		var reading sync.WaitGroup
		reading.Go(func() {
			_, body, _ = x.As(reader).Do(http.MethodGet, "/api/v1/events/stream?after=0", nil)
		})
		time.Sleep(time.Second)

		c.Must(c.Leader().As(pusher).Push(harness.NewImage("team/app", "seen", 10)))
		c.Must(c.Leader().As(pusher).Push(harness.NewImage("other", "hidden", 10)))
		time.Sleep(20 * time.Second)

		grant := client.Grant{Subject: "reader", Right: "pull", Pattern: "team/**"}
		c.Must(client.RevokeGrant.Run(t.Context(), control, grant))
		c.Must(c.Leader().As(pusher).Push(harness.NewImage("team/app", "hidden", 10)))
		reading.Wait()

		if text := string(body); !strings.Contains(text, `"seen"`) || strings.Contains(text, "hidden") ||
			!strings.Contains(text, "\n: still here\n") {
			t.Errorf("the event stream is:\n%s\nwant the tag seen, a keep-alive comment, and no tag hidden", text)
		}
	})
}

func TestEventStreamResumesOnAnotherNode(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		pushNamed(c, "app:before")
		var got []client.Event
		request := client.EventsRequest{Repositories: "app", After: "1"}

		for i, x := range c.Nodes {
			var reading sync.WaitGroup
			var err error
			reading.Go(func() {
				err = x.Control().StreamEvents(context.Background(), request, func(e client.Event) error {
					if request.After = e.ID; e.Type != "" {
						got = append(got, e)
					}
					return nil
				})
			})

			time.Sleep(time.Second)
			pushNamed(c, fmt.Sprint("app:live", i), "other:1")
			time.Sleep(10 * time.Second)

			x.Stop()
			if reading.Wait(); err != nil {
				t.Errorf("the stream of a stopping node ended with %v, want no error", err)
			}

			pushNamed(c, fmt.Sprint("app:missed", i))
			x.Start()
			c.WaitReady()
		}

		if got := strings.ReplaceAll(summarizeEvents(got), "image.pushed app ",
			""); got != "live0, missed0, live1, missed1, live2" {
			t.Errorf("the streamed events = %s, want live0, missed0, live1, missed1, live2", got)
		}
	})
}

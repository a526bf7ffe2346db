package images_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	cehttp "github.com/cloudevents/sdk-go/v2/protocol/http"
	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"pier/api/backup"
	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/cmd/pier/repair"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// startIdle starts n nodes with a long Raft timeout, so that idle minutes on the fake clock take little CPU time.
func startIdle(t *testing.T, n int) *harness.Cluster {
	return harness.StartConfigured(t, n, func(_ *harness.Node, cfg *config.Config) { cfg.RaftTimeout = 5 * time.Second })
}

// attempt records one delivery request that reached a webhook receiver.
type attempt struct {
	ID, Type, Subject string
	Data              struct{ Sequence uint64 }
	body              []byte
	at                time.Time
	accepted          bool
}

// receiver is a test server that records the deliveries of a webhook.
type receiver struct {
	c            *harness.Cluster
	name, secret string
	answer       atomic.Pointer[http.HandlerFunc]

	mu       sync.Mutex
	attempts []attempt
}

// addWebhook starts a receiver that accepts every request, and adds a webhook for it. The webhook's URL has the secret
// path /hooks/hunter2.
func addWebhook(c *harness.Cluster, in client.WebhookRequest) *receiver {
	c.T.Helper()
	r := &receiver{c: c, name: in.Name}
	r.respondWith(status(http.StatusOK))
	listener, err := c.Net.Of("elsewhere").Listen(c.Net.Address())
	c.Must(err)
	server := &http.Server{Handler: r}
	go func() { _ = server.Serve(listener) }()
	c.T.Cleanup(func() { _ = server.Close() })
	in.URL, in.Registry = new("http://"+listener.Addr().String()+"/hooks/hunter2"), new("registry.lan")
	added, err := client.AddWebhook.Do(c.T.Context(), c.Leader().Control(), in)
	c.Must(err)
	r.secret = added.Secret
	return r
}

func status(code int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }
}

// respondWith sets the handler that responds to the following deliveries.
func (r *receiver) respondWith(h http.HandlerFunc) { r.answer.Store(&h) }

func (r *receiver) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	body, _ := io.ReadAll(req.Body)
	a := attempt{at: time.Now(), body: body}
	_ = json.Unmarshal(body, &a)
	req.Body = io.NopCloser(bytes.NewReader(body))
	answer := httptest.NewRecorder()
	(*r.answer.Load())(answer, req)
	a.accepted = answer.Code/100 == 2 && req.Context().Err() == nil
	r.mu.Lock()
	r.attempts = append(r.attempts, a)
	r.mu.Unlock()
	maps.Copy(w.Header(), answer.Header())
	w.WriteHeader(answer.Code)
	_, _ = w.Write(answer.Body.Bytes())
}

func (r *receiver) all() []attempt {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.attempts)
}

// subjects returns the subjects of the events that the receiver has accepted, separated by spaces.
func (r *receiver) subjects() string {
	var names []string
	for _, a := range r.all() {
		if a.accepted {
			names = append(names, a.Subject)
		}
	}
	return strings.Join(names, " ")
}

// awaitSubjects waits until the receiver has accepted exactly these space-separated subjects.
func (r *receiver) awaitSubjects(subjects string) {
	r.c.T.Helper()
	r.c.Within(6*time.Minute, "the receiver has "+subjects, func() bool { return len(r.subjects()) >= len(subjects) })
	if time.Sleep(3 * time.Second); r.subjects() != subjects {
		r.c.T.Fatalf("the receiver accepted events with the subjects %q, want %q", r.subjects(), subjects)
	}
}

func (r *receiver) state() client.Webhook {
	all, err := client.ListWebhooks.Do(r.c.T.Context(), r.c.Leader().Control(), client.None{})
	r.c.Must(err)
	return all[slices.IndexFunc(all, func(w client.Webhook) bool { return w.Name == r.name })]
}

// doctorWarning returns the warning of `pier doctor` about the webhook, or "" if there is none.
func (r *receiver) doctorWarning() string {
	findings, err := client.Diagnose.Do(r.c.T.Context(), r.c.Leader().Control(), client.None{})
	r.c.Must(err)
	for _, f := range findings {
		if f.Check == client.WebhookCheck.With(r.name) && f.Level != client.LevelOK {
			return f.Message
		}
	}
	return ""
}

// pushNamed pushes a new image for each REPOSITORY:TAG name, and returns the last one.
func pushNamed(c *harness.Cluster, names ...string) (last harness.Image) {
	c.T.Helper()
	for _, name := range names {
		repo, tag, _ := strings.Cut(name, ":")
		last = harness.NewImage(repo, tag, 10)
		c.Must(c.Leader().PushPatiently(last))
	}
	return last
}

func TestCloudEventsAndStandardWebhooksLibrariesAcceptDeliveries(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := startIdle(t, 3)
		pushNamed(c, "team/app:before")
		r := addWebhook(c, client.WebhookRequest{Name: "ci", Repositories: &[]string{"team/**"}, Tags: &[]string{"v*"}})
		verifier, err := standardwebhooks.NewWebhook(r.secret)
		c.Must(err)

		r.respondWith(func(_ http.ResponseWriter, req *http.Request) {
			body, _ := io.ReadAll(req.Body)
			req.Body = io.NopCloser(bytes.NewReader(body))
			e, err := cehttp.NewEventFromHTTPRequest(req)
			if err != nil || e.Validate() != nil || e.ID() != req.Header.Get("webhook-id") || e.Type() != "pier.image.pushed" {
				t.Errorf("the delivery as a CloudEvent = %v, %v, want a valid pier.image.pushed event with the webhook-id", e, err)
				return
			}
			if err := verifier.Verify(body, req.Header); err != nil || verifier.Verify(append(body, ' '), req.Header) == nil {
				t.Errorf("verifying the signature = %v, want it to be valid for the original body only", err)
			}

			var data struct{ Tag, Digest string }
			_ = e.DataAs(&data)
			for _, x := range c.Nodes { // The receiver can immediately pull the image from any node.
				_, resp, err := x.Want(http.StatusOK, http.MethodGet, "/v2/team/app/manifests/"+data.Tag, nil)
				if err != nil || resp.Header.Get("Docker-Content-Digest") != data.Digest {
					t.Errorf("pulling the tag during the delivery didn't return the event's digest (error: %v)", err)
				}
			}
		})

		img := pushNamed(c, "other:v1", "team/app:dev", "team/app:v1")
		c.Must(c.Nodes[1].Push(img)) // Pushing the same image to the same tag again creates no event.
		pushNamed(c, "team/app:v2")
		r.awaitSubjects("team/app:v1 team/app:v2")
		if got := r.state(); got.Waiting != 0 || got.Delivered != 5 {
			t.Errorf("the webhook's state = %+v, want Waiting = 0 and Delivered = 5", got)
		}
	})
}

func TestFailedDeliveriesAreRetriedWithBackoff(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := startIdle(t, 1)
		r := addWebhook(c, client.WebhookRequest{Name: "ci", Headers: &map[string]string{"X-Token": "hunter3"}})
		r.respondWith(func(w http.ResponseWriter, req *http.Request) {
			w.Header().Set("Location", "/elsewhere")
			http.Error(w, "\x1b[2J"+req.URL.Path+req.Header.Get("X-Token")+strings.Repeat("x", 1000), http.StatusFound)
		})
		pushNamed(c, "app:1", "app:2")
		time.Sleep(20 * time.Minute)
		var pauses []int
		for i, a := range r.all()[1:] {
			pauses = append(pauses, int(a.at.Sub(r.all()[i].at).Seconds()))
		}
		if want := []int{1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300}; !slices.Equal(pauses, want) {
			t.Errorf("the seconds between attempts = %v, want %v", pauses, want)
		}
		state := r.state()
		if state.Waiting != 2 || !strings.Contains(r.doctorWarning(), "302 Found") || len(state.Failure) > 250 {
			t.Errorf("the webhook = %+v with the warning %q, want 2 waiting events, a short failure and a warning about 302",
				state, r.doctorWarning())
		}
		metrics, _, err := c.Nodes[0].Want(http.StatusOK, http.MethodGet, "/metrics", nil)
		if c.Must(err); !bytes.Contains(metrics, []byte(`pier_webhook_lag_seconds{webhook="ci"} 12`)) ||
			!bytes.Contains(metrics, []byte(`pier_webhook_deliveries_total{result="failed",webhook="ci"} 12`)) {
			t.Error("the webhook's metrics are wrong or missing, want its lag and 12 failed deliveries")
		}
		audit, err := client.ReadAudit.Do(t.Context(), c.Nodes[0].Control(), client.AuditRequest{})
		c.Must(err)
		for _, secret := range []string{"hunter", r.secret, "\x1b"} {
			if strings.Contains(fmt.Sprint(state, audit, r.doctorWarning()), secret) || c.Nodes[0].Logged(secret) > 0 {
				t.Errorf("the webhook's state, the doctor's warning or a log reveals %q: %+v, want the secret hidden",
					secret, state)
			}
		}

		r.respondWith(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Retry-After", "600")
			w.WriteHeader(http.StatusTooManyRequests)
			r.respondWith(status(http.StatusNoContent))
		})
		time.Sleep(10 * time.Minute)
		r.awaitSubjects("app:1 app:2")
		all := r.all()
		if pause := all[len(all)-2].at.Sub(all[len(all)-3].at); pause.Round(time.Second) != 10*time.Minute {
			t.Errorf("the pause after Retry-After: 600 = %s, want 10m", pause)
		}
		if r.doctorWarning() != "" || r.state().Failure != "" {
			t.Errorf("the webhook's state after the recovery = %+v, want no failure and no warning", r.state())
		}
	})
}

func TestRejectedEventIsSkippedAndCanBeReplayed(t *testing.T) {
	tier.Full(t)

	for _, code := range []int{400, 413, 422} {
		bubble.Run(t, fmt.Sprint(code), func(t *testing.T) {
			c := startIdle(t, 1)
			pushNamed(c, "app:old")
			time.Sleep(2 * time.Minute)
			r := addWebhook(c, client.WebhookRequest{Name: "ci"})
			r.respondWith(func(w http.ResponseWriter, req *http.Request) {
				if body, _ := io.ReadAll(req.Body); bytes.Contains(body, []byte("app:bad")) {
					w.WriteHeader(code)
				}
			})

			pushNamed(c, "app:bad", "app:good")
			r.awaitSubjects("app:good")
			if len(r.all()) != 4 || r.state().Skipped != 1 || !strings.Contains(r.doctorWarning(), "skipped 1") {
				t.Errorf("the receiver got %d requests, and the webhook = %+v, want 4, and a warning about 1 skipped event",
					len(r.all()), r.state())
			}

			r.respondWith(status(http.StatusOK))
			c.Must(client.ReplayWebhook.Run(t.Context(), c.Leader().Control(), client.ReplayRequest{Name: "ci", Since: "1m"}))
			r.awaitSubjects("app:good app:bad app:good")
			if all := r.all(); all[0].ID != all[4].ID || r.doctorWarning() != "" {
				t.Errorf("after the replay, the attempts = %v and the warning = %q, want the original event ID and no warning",
					all, r.doctorWarning())
			}
		})
	}
}

func TestHangingReceiverDoesNotDelayOtherWebhooks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startIdle(t, 1)
		hangs := addWebhook(c, client.WebhookRequest{Name: "a"})
		hangs.respondWith(func(_ http.ResponseWriter, req *http.Request) { <-req.Context().Done() })
		healthy := addWebhook(c, client.WebhookRequest{Name: "b"})
		pushNamed(c, "app:1", "app:2")
		if healthy.awaitSubjects("app:1 app:2"); len(hangs.all()) > 0 {
			t.Error("the healthy webhook got its events only after the hanging request ended, want them before")
		}
		time.Sleep(time.Minute)
		if got := hangs.state().Failure; got != "no answer within 60 s" {
			t.Errorf("the failure of the hanging webhook = %q, want a timeout after 60 s", got)
		}
	})
}

func TestEventsSurviveLeaderCrashes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		r := addWebhook(c, client.WebhookRequest{Name: "ci"})
		r.respondWith(func(http.ResponseWriter, *http.Request) { time.Sleep(300 * time.Millisecond) })

		const rounds, each = 3, 10
		for round := range rounds {
			for i := range each {
				pushNamed(c, fmt.Sprint("app:", round*each+i))
			}
			time.Sleep(time.Second)
			leader := c.Leader()
			leader.Kill()
			c.Leader()
			leader.Start()
			c.WaitReady()
		}

		c.Eventually("no event waits", func() bool { return r.state().Waiting == 0 })
		ids, all := map[uint64]string{}, r.all()
		for _, a := range all {
			if id, again := ids[a.Data.Sequence]; again && id != a.ID || !again && int(a.Data.Sequence) != len(ids)+1 {
				t.Fatalf("the event %s arrived after event %d, want the next in sequence or a retry with the same ID",
					a.ID, len(ids))
			}
			ids[a.Data.Sequence] = a.ID
		}
		if len(ids) != rounds*each || len(all) > rounds*each+rounds*6 {
			t.Errorf("%d events came in %d requests, want %d in at most %d",
				len(ids), len(all), rounds*each, rounds*each+rounds*6)
		}
	})
}

// A leader that is cut off stops sending when it steps down, although it is still trying to save its position.
func TestCutOffLeaderRepeatsFewEvents(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		r := addWebhook(c, client.WebhookRequest{Name: "ci"})

		const events, perEvent = 20, 500 * time.Millisecond
		r.respondWith(func(http.ResponseWriter, *http.Request) { time.Sleep(perEvent) })
		for i := range events {
			pushNamed(c, fmt.Sprint("app:", i))
		}

		leader := c.Leader()
		for _, x := range c.Others(leader) {
			c.Net.Cut(leader.Name, x.Name)
		}
		time.Sleep(15 * time.Second)
		c.Net.Heal()

		c.Eventually("no event waits", func() bool { return r.state().Waiting == 0 })
		repeated := len(r.all()) - events
		if repeated < 0 || time.Duration(repeated)*perEvent > 3*time.Second {
			t.Errorf("%d events were repeated, want at most as many as are sent in three seconds", repeated)
		}
	})
}

func TestPausingAndEditingAWebhookLosesNoEvents(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startIdle(t, 1)
		r, control, name := addWebhook(c, client.WebhookRequest{Name: "ci"}), c.Leader().Control(), "ci"
		pushNamed(c, "app:1")
		r.awaitSubjects("app:1")
		c.Must(client.PauseWebhook.Run(t.Context(), control, client.WebhookName{Name: name}))
		pushNamed(c, "app:2", "other:1")
		c.Must(client.SetWebhook.Run(t.Context(), control, client.WebhookRequest{Name: name, Repositories: &[]string{"app"}}))
		c.Must(client.ReplayWebhook.Run(t.Context(), control, client.ReplayRequest{Name: name, After: client.CursorNow}))
		if r.awaitSubjects("app:1"); r.state().Waiting != 1 {
			t.Errorf("the paused webhook = %+v, want 1 waiting event", r.state())
		}
		c.Must(client.ResumeWebhook.Run(t.Context(), control, client.WebhookName{Name: name}))
		r.awaitSubjects("app:1 app:2")

		c.Must(client.PauseWebhook.Run(t.Context(), control, client.WebhookName{Name: name}))
		c.Must(client.RemoveWebhook.Run(t.Context(), control, client.WebhookName{Name: name}))
		pushNamed(c, "app:3")
		// Add a new webhook with the same name. It must inherit neither the old webhook's paused state nor its position in
		// the event log.
		next := addWebhook(c, client.WebhookRequest{Name: name})
		pushNamed(c, "app:4")
		next.awaitSubjects("app:4")
		r.awaitSubjects("app:1 app:2")
	})
}

// overflowEventLog makes more events than the state keeps, by moving tags between two images.
func overflowEventLog(c *harness.Cluster, repo string) {
	both := []harness.Image{pushNamed(c, repo+":a"), pushNamed(c, repo+":b")}
	var tags []oci.Tag
	for i := range 2000 {
		tags = append(tags, oci.Tag(fmt.Sprint(i)))
	}
	for i := range (fsm.MaxEvents + 6000) / len(tags) {
		_, err := c.Leader().Images().Gate.ProposeContent(c.T.Context(), propose.Internal("test"), fsm.RestoreManifest{
			Repo: oci.Repo(repo), Digest: both[i%2].Digest, Tags: tags, Replace: true,
		})
		c.Must(err)
	}
}

func TestEventsDroppedBeforeDeliveryAreCountedAsLost(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := startIdle(t, 1)
		r := addWebhook(c, client.WebhookRequest{Name: "ci", Repositories: &[]string{"app"}})
		control := c.Leader().Control()
		c.Must(client.PauseWebhook.Run(t.Context(), control, client.WebhookName{Name: "ci"}))
		pushNamed(c, "app:lost")
		overflowEventLog(c, "busy")
		pushNamed(c, "app:kept")

		c.Must(client.ResumeWebhook.Run(t.Context(), control, client.WebhookName{Name: "ci"}))
		if r.awaitSubjects("app:kept"); r.state().Lost != 5000 || !strings.Contains(r.doctorWarning(), "lost 5000") {
			t.Errorf("the webhook's state = %+v, want 5000 lost events and a warning about them", r.state())
		}

		_, err := client.ListEvents.Do(t.Context(), control, client.EventsRequest{After: "3"})
		refusal, _ := errors.AsType[*client.Error](err)
		if refusal == nil || refusal.Status != 410 || !strings.HasSuffix(err.Error(), "-5000") {
			t.Errorf("listing events after an expired cursor = %v, want a 410 that names the cursor at 5000", err)
		}
	})
}

func TestRestorePausesWebhooks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startIdle(t, 1)
		r, x := addWebhook(c, client.WebhookRequest{Name: "ci"}), c.Nodes[0]
		r.respondWith(status(http.StatusBadGateway))
		pushNamed(c, "app:1")
		before, err := client.ListEvents.Do(t.Context(), x.Control(), client.EventsRequest{})
		c.Must(err)

		target, err := backup.Open(filepath.Join(t.TempDir(), "saved"), backup.Options{})
		c.Must(err)
		quiet := func(int64, int64) {}
		point, err := target.Run(t.Context(), x.Control(), quiet)
		c.Must(err)

		x.Kill()
		x.Wipe()
		c.Must(repair.Restore(x.Dir, "", func(state string, blob backup.Paths) error {
			_, err := target.Restore(t.Context(), point, state, blob, quiet)
			return err
		}))
		if paused, err := repair.PausedWebhooks(x.Dir); err != nil || strings.Join(paused, " ") != "ci" {
			t.Errorf("the webhooks paused by the restore = %q, %v, want only ci", paused, err)
		}

		r.respondWith(status(http.StatusOK))
		x.Start()
		c.WaitReady()
		if time.Sleep(time.Minute); r.subjects() != "" || !r.state().Paused {
			t.Errorf("after the restore, the receiver has %q and the webhook = %+v, want no deliveries and a paused webhook",
				r.subjects(), r.state())
		}

		for _, wantWarning := range []bool{true, false} {
			findings, err := client.Diagnose.Do(t.Context(), x.Control(), client.None{})
			c.Must(err)
			if strings.Contains(fmt.Sprint(findings), "paused when the cluster was restored") != wantWarning {
				t.Errorf("the doctor's findings = %v, want a warning about the restore: %t", findings, wantWarning)
			}
			c.Must(client.PauseWebhook.Run(t.Context(), x.Control(), client.WebhookName{Name: "ci"}))
		}

		_, err = client.ListEvents.Do(t.Context(), x.Control(), client.EventsRequest{After: before.Next})
		if !strings.Contains(fmt.Sprint(err), "before a restore") {
			t.Errorf("listing events with a cursor from before the restore = %v, want an error that mentions the restore", err)
		}

		c.Must(client.ResumeWebhook.Run(t.Context(), x.Control(), client.WebhookName{Name: "ci"}))
		r.awaitSubjects("app:1")
	})
}

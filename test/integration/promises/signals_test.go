package promises

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/tier"
)

// quotaFindings returns the doctor's findings about quotas, as people see them.
func quotaFindings(c *harness.Cluster) []client.Finding {
	findings, err := client.Diagnose.Do(c.T.Context(), c.Nodes[0].Control(), client.None{})
	c.Must(err)

	isOther := func(f client.Finding) bool { return f.Check.Kind() != client.QuotaCheck }
	return client.MergeFindings(slices.DeleteFunc(findings, isOther))
}

func TestDoctorWarnsOfAQuotaUntilItHasSpaceForTheRefusedPush(t *testing.T) {
	large := harness.NewImage("other/app", "1", 300_000)

	for name, push := range map[string]func(*harness.Node) error{
		"upload": func(x *harness.Node) error { return x.Push(harness.NewImage("team/app", "2", 300_000)) },
		"mount": func(x *harness.Node) error {
			for d := range large.Blobs {
				path := "/v2/team/app/blobs/uploads/?from=other/app&mount=" + d.String()
				if _, _, err := x.Want(http.StatusCreated, http.MethodPost, path, nil); err != nil {
					return err
				}
			}
			return nil
		},
		"manifest": func(x *harness.Node) error { return x.Push(harness.NewImage("team/app", "2", 10).Padded(300_000)) },
	} {
		bubble.Run(t, name, func(t *testing.T) {
			if name != "upload" {
				tier.Full(t)
			}

			c := harness.Start(t, 3)
			setQuota := func(pattern string, bytes int64) {
				c.Must(client.SetPolicy.Run(t.Context(), c.Nodes[0].Control(), client.Policy{Pattern: pattern, Quota: bytes}))
				c.Quiesce()
			}

			c.Must(c.Nodes[0].Push(large))
			setQuota("**", 100<<20)
			setQuota("team/**", 100_000)
			if got := quotaFindings(c); len(got) > 0 {
				t.Errorf("before any refusal, the doctor finds %+v, want nothing", got)
			}

			for _, x := range c.Nodes[1:] {
				if err := push(x); err == nil || !strings.Contains(err.Error(), "quota") {
					t.Fatalf("the push through %s = %v, want the quota to refuse it", x.Name, err)
				}
			}

			// Neither a smaller push nor a quota that is still too small ends the warning.
			c.Must(c.Nodes[1].Push(harness.NewImage("team/app", "small", 10)))
			setQuota("team/**", 200_000)

			got := quotaFindings(c)
			if len(got) != 1 || got[0].Check != "quota team/**" || got[0].Level != client.LevelWarning {
				t.Errorf("the doctor finds %+v, want one warning about team/**", got)
			}
			wantNoFindings(c, "with a full quota")

			setQuota("team/**", 1<<20)
			if got := quotaFindings(c); len(got) > 0 {
				t.Errorf("after the quota was raised, the doctor finds %+v, want nothing", got)
			}
		})
	}
}

func TestClusterPageListsADeadNodeFirstAndAWebhookOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartConfigured(t, 3, harness.Calm)
		former := c.Leader()
		admin := client.UserRequest{Name: "root", Password: "a long password"}
		c.Must(client.AddUser.Run(t.Context(), former.Control(), admin))

		hook := client.WebhookRequest{Name: "deploy", URL: new("http://" + c.Net.Address()), Registry: new("registry.lan")}
		c.Must(client.AddWebhook.Run(t.Context(), former.Control(), hook))
		c.Must(former.As(ociclient.Basic(admin.Name, admin.Password)).Push(harness.NewImage("team/app", "1", 10)))
		time.Sleep(3 * time.Minute)

		// The former leader follows the problem to its end, and the new one finds it too.
		c.Must(former.Cluster().ResignLeadership(t.Context()))
		time.Sleep(3 * time.Minute)
		if got := status(c, former).Findings; len(got) != 1 || got[0].Check != "webhook deploy" {
			t.Errorf("after a change of the leader, the status has the findings %+v, want the webhook once", got)
		}

		dead := slices.DeleteFunc(c.Others(former), func(x *harness.Node) bool { return x == c.Leader() })[0]
		killAndAwaitDetection(dead)

		jar, err := cookiejar.New(nil)
		c.Must(err)
		browser := former.Over(&http.Client{Transport: former.HTTP.Transport, Jar: jar})

		form := url.Values{"name": {admin.Name}, "password": {admin.Password}}
		_, _, err = browser.Want(http.StatusOK, http.MethodPost, "/-/login", []byte(form.Encode()),
			"Content-Type", "application/x-www-form-urlencoded", "Origin", former.URL())
		c.Must(err)

		page := func(path string) string {
			body, _, err := browser.Want(http.StatusOK, http.MethodGet, path, nil)
			c.Must(err)

			above, list, _ := strings.Cut(string(body), "Needs attention")
			if strings.Contains(above, "has been failing") || strings.Count(list, "webhook deploy has been failing") != 1 {
				t.Errorf("%s doesn't list the webhook exactly once:\n%s", path, body)
			}
			return list
		}

		page("/-/cluster")
		list := page("/-/cluster?check=all")

		var positions []int
		for _, text := range []string{"does not answer", "webhook deploy", "backed up"} {
			positions = append(positions, strings.Index(list, text))
		}
		if !slices.IsSorted(positions) || positions[0] < 0 || strings.Contains(list, "Cluster page") {
			t.Errorf("want the dead node, the webhook and the backup in this order, and no reference to the page:\n%s", list)
		}
	})
}

// These times are on the fake clock, so they don't depend on the machine.
func TestStrangersDoNotDelayAStop(t *testing.T) {
	const form = "Content-Type: application/x-www-form-urlencoded\r\nContent-Length: 60000\r\n"

	for name, request := range map[string]string{
		"OpenAPI document": strings.Repeat("GET /api/v1/openapi.json HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n", 30),
		"static files":     strings.Repeat("GET /-/assets/pier.css HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n", 200),
		"token":            "POST /token HTTP/1.1\r\nHost: 127.0.0.1\r\n" + form + "\r\n",
		"login":            "POST /-/login HTTP/1.1\r\nHost: 127.0.0.1\r\n" + form + "\r\n",
		"refused upload":   "POST /v2/team/app/blobs/uploads/ HTTP/1.1\r\nHost: 127.0.0.1\r\n" + form + "\r\n",
		"half a header":    "GET /v2/ HTTP/1.1\r\nHost: 127.0.0.1\r\nPadding: ",
	} {
		bubble.Run(t, name, func(t *testing.T) {
			c := harness.Start(t, 1)
			x := c.Nodes[0]
			c.Must(client.AddUser.Run(t.Context(), x.Control(), client.UserRequest{Name: "root", Password: "a long password"}))

			var stranger sync.WaitGroup
			defer stranger.Wait()

			conn := c.Dial(x.Address())
			defer conn.Close()

			stranger.Go(func() {
				_, err := fmt.Fprint(conn, request)
				for err == nil {
					time.Sleep(time.Second)
					_, err = fmt.Fprint(conn, strings.Repeat("x", 100))
				}
			})
			c.Quiesce()

			if took := stopInBackground(x)(); took > 6*time.Second {
				t.Errorf("the stop took %s, want only the five seconds that any request gets", took)
			}
			x.Start()
		})
	}
}

func TestStoppingNodeWaitsForABackup(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.Nodes[0]

		// The layer must be larger than the network's buffers.
		img := harness.NewImage("team/app", "1", 8<<20)
		c.Must(x.Push(img))
		c.Must(client.AddUser.Run(t.Context(), x.Control(), client.UserRequest{Name: "root", Password: "a long password"}))

		address := x.URL() + client.Prefix + client.PathBlobs + digest.FromBytes(largestLayer(img)).String()
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, address, nil)
		c.Must(err)
		request.SetBasicAuth("root", "a long password")

		download, err := x.HTTP.Do(request)
		c.Must(err)
		defer download.Body.Close()

		awaitStop := stopInBackground(x)
		time.Sleep(30 * time.Second)
		if received, err := io.Copy(io.Discard, download.Body); err != nil || received != 8<<20 {
			t.Errorf("the backup has received %d bytes, %v; want the whole layer", received, err)
		}

		awaitStop()
		x.Start()
	})
}

func TestKillDuringTheWaitForTransfersIsNoCrash(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.Nodes[0]

		for range 3 {
			awaitUpload := uploadSlowly(c, x, 1000)
			running := x.Node
			awaitStop := stopInBackground(x)

			time.Sleep(20 * time.Second)
			running.Kill()
			awaitStop()
			_ = awaitUpload()

			x.Start()
			c.WaitReady()
		}

		wantNoFindings(c, "after three kills during planned stops")
	})
}

func TestRelayedRefusalIsNoFailure(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		owner, entry := c.Nodes[0], c.Nodes[1]
		_, response, err := owner.Want(http.StatusAccepted, http.MethodPost, "/v2/team/app/blobs/uploads/", nil)
		c.Must(err)
		location := response.Header.Get("Location")

		var writing sync.WaitGroup
		defer writing.Wait()
		writing.Go(func() {
			_, _, _ = owner.Send(t.Context(), http.MethodPatch, location, slowBody{bytes.NewReader(make([]byte, 30*slowRate))})
		})
		time.Sleep(2 * time.Second)

		_, response, err = entry.Want(http.StatusServiceUnavailable, http.MethodPatch, location, []byte("chunk"))
		c.Must(err)
		if mark := response.Header.Get("Pier-Intended-Refusal"); mark != "" {
			t.Errorf("the client got the internal header with the value %q, want none", mark)
		}

		c.Quiesce()
		wantText(c, entry, "/metrics",
			`pier_registry_requests_total{result="failed"} 0`, `pier_registry_requests_total{result="refused"} 1`)
	})
}

package promises

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/cluster"
	"pier/cmd/pier/config"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/tier"
)

// pushFragile pushes two images to one repository, and waits for all their replicas.
func pushFragile(c *harness.Cluster) []harness.Image {
	images := []harness.Image{c.NewFragileImage("team/app", "1"), c.NewFragileImage("team/app", "2")}
	for _, img := range images {
		c.Must(c.Nodes[0].Push(img))
	}

	awaitReplication(c)
	return images
}

// everyMinute calls do three times, which is the lightest traffic that shows failing work within three minutes.
func everyMinute(do func(i int)) {
	for i := range 3 {
		<-time.After(time.Minute)
		do(i)
	}
}

// findingOf returns the finding of a check, or the zero value.
func findingOf(findings []client.Finding, check string) client.Finding {
	if i := slices.IndexFunc(findings, func(f client.Finding) bool { return string(f.Check) == check }); i >= 0 {
		return findings[i]
	}
	return client.Finding{}
}

// wantFailingWork checks that the status shows failing work with an error, and whether that is an outage.
func wantFailingWork(c *harness.Cluster, x *harness.Node, check, cause string, wantOutage bool) {
	c.T.Helper()

	s := status(c, x)
	finding := findingOf(s.Findings, check)
	if !finding.IsFailingWork() || !strings.Contains(finding.Message, cause) || s.Outage != wantOutage {
		c.T.Errorf("the status has the findings %+v and outage = %t, want %s with %q and %t",
			s.Findings, s.Outage, check, cause, wantOutage)
	}
}

func wantNoFindings(c *harness.Cluster, when string) {
	c.T.Helper()

	if s := status(c, c.Nodes[0]); len(s.Findings) > 0 || s.Outage {
		c.T.Errorf("%s, the status has the findings %+v and outage = %t, want neither", when, s.Findings, s.Outage)
	}
}

func TestFailingPullsAreAnOutageThatChangesNoProbe(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.Nodes[0]
		images := pushFragile(c)
		repair := x.MakeUnreadable(images...)

		everyMinute(func(i int) { _ = x.Pull(images[i%2]) })
		wantFailingWork(c, x, "layer-pulls", "is a directory", true)
		wantText(c, x, "/-/cluster", "Pushes or pulls fail")

		for _, probe := range []string{"/readyz", "/readyz?for=push", "/readyz?for=restart"} {
			wantText(c, x, probe, `"status":"ready"`)
		}

		repair()
		everyMinute(func(i int) { c.Must(x.Pull(images[i%2])) })
		wantNoFindings(c, "after the repair")
	})
}

func TestOneBrokenImageIsNoOutage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.Nodes[0]
		broken := pushFragile(c)[0]
		defer x.MakeUnreadable(broken)()

		everyMinute(func(int) {
			for d := range broken.Blobs {
				_, _, _ = x.Do(http.MethodGet, "/v2/team/app/blobs/"+d.String(), nil)
			}
		})
		wantFailingWork(c, x, "layer-pulls", "is a directory", false)
	})
}

func TestNodeThatKeepsCrashingIsAProblem(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		x := c.Follower()

		restart := func(end func()) {
			time.Sleep(20 * time.Second)
			end()
			x.Start()
			c.WaitReady()
		}

		for _, end := range []func(){x.Kill, x.Kill, x.Stop, x.Stop, x.Stop, x.Kill, x.Kill} {
			restart(end)
		}
		wantNoFindings(c, "after orderly stops, and two crashes")

		restart(x.Kill)
		wantFailingWork(c, c.Others(x)[0], "runs", "without an orderly stop", false)

		time.Sleep(16 * time.Minute)
		wantNoFindings(c, "a while after the last crash")
	})
}

func TestStalledDownloadsAreAProblem(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.Nodes[0]

		layer := make([]byte, 8<<20)
		d := digest.FromBytes(layer).String()
		_, _, err := x.Want(http.StatusCreated, "POST", "/v2/team/app/blobs/uploads/?digest="+d, layer)
		c.Must(err)

		hangUpAfter := func(stall time.Duration) {
			conn := c.Dial(x.Address())
			defer conn.Close()

			_, err := conn.Write([]byte("GET /v2/team/app/blobs/" + d + " HTTP/1.1\r\nHost: localhost\r\n\r\n"))
			c.Must(err)
			time.Sleep(stall)
		}

		everyMinute(func(int) { hangUpAfter(5 * time.Second) })
		wantNoFindings(c, "after clients have hung up")

		everyMinute(func(int) { hangUpAfter(40 * time.Second) })
		time.Sleep(time.Second)
		wantFailingWork(c, x, "layer-pulls", "stalled", false)
	})
}

func TestScrubSaysWhatItCouldNotCheck(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.Nodes[0]
		repair := x.MakeUnreadable(pushFragile(c)...)

		scrub := func() client.Scrub {
			c.Must(client.StartScrub.Run(t.Context(), x.Control(), client.ScrubRequest{}))
			time.Sleep(time.Minute)

			results, err := client.GetScrub.Do(t.Context(), x.Control(), client.None{})
			c.Must(err)
			return results[0]
		}

		if got := scrub(); !strings.Contains(got.Failure, "is a directory") || !got.Checked.IsZero() {
			t.Errorf("the scrub of unreadable files = %+v, want their error", got)
		}
		wantFailingWork(c, x, "scrub", "is a directory", false)

		repair()
		if got := scrub(); got.Failure != "" || got.Checked.IsZero() {
			t.Errorf("the scrub after the repair = %+v, want a success", got)
		}
		wantNoFindings(c, "after the second scrub")
	})
}

func TestFailingJobOfAFollowerShowsOnEveryNode(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		x := c.Follower()
		log := filepath.Join(x.Dir, "audit.log")

		x.Stop()
		c.Must(os.RemoveAll(log))
		c.Must(os.Mkdir(log, 0o700))
		x.Start()
		c.WaitReady()

		everyMinute(func(int) { c.Must(x.Push(harness.NewImage("team/app", "1"))) })
		for _, other := range c.Nodes {
			wantFailingWork(c, other, "audit", "audit.log", false)
		}
	})
}

func TestSpecificCheckTakesThePlaceOfFailingWork(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.Nodes[0]

		x.Disk.Fill(0)
		everyMinute(func(int) { _ = x.Push(harness.NewImage("team/app", "1")) })

		findings, err := client.Diagnose.Do(t.Context(), x.Control(), client.None{})
		c.Must(err)
		if findingOf(findings, "disk").Level != client.LevelProblem || findingOf(findings, "layer-pushes").IsFailingWork() {
			t.Errorf("the findings are %+v, want the full disk instead of the failing pushes", findings)
		}

		x.Disk.Free()
		time.Sleep(2 * time.Minute)
		wantNoFindings(c, "after the repair, although no push has succeeded yet")
	})
}

func TestOversizedUploadsAreNoOutage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x := c.Nodes[0]

		everyMinute(func(i int) {
			conn := c.Dial(x.Address())
			defer conn.Close()

			d := digest.FromBytes([]byte{byte(i)})
			_, err := conn.Write([]byte("POST /v2/app/blobs/uploads/?digest=" + d + " HTTP/1.1\r\n" +
				"Host: localhost\r\nContent-Length: 9000000000000000\r\n\r\n"))
			c.Must(err)
			time.Sleep(time.Second)
		})

		if s := status(c, x); s.Outage {
			t.Errorf("a client has provoked an outage: %+v", s.Findings)
		}
	})
}

func TestOtherLoginsDoNotHideADeadDirectory(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const password = "a long password"

		c := harness.Start(t, 1)
		x := c.Nodes[0]
		directory := client.LDAP{URLs: []string{"ldaps://" + c.Net.Address()}, Base: "dc=example"}
		c.Must(client.AddUser.Run(t.Context(), x.Control(), client.UserRequest{Name: "root", Password: password}))

		request := client.ProviderRequest{Provider: client.Provider{Name: "corp", LDAP: &directory}}
		c.Must(client.AddProvider.Run(t.Context(), x.Control(), request))

		everyMinute(func(int) {
			for _, user := range []string{"alice", "root", "root", "root", "root"} {
				_, _, _ = x.As(ociclient.Basic(user, password)).Do(http.MethodGet, "/v2/", nil)
			}
		})
		wantFailingWork(c, x, "provider corp", "refused", false)

		findings, err := client.Diagnose.Do(t.Context(), x.Control(), client.None{})
		c.Must(err)
		if got := findingOf(findings, "provider corp"); got.Level != client.LevelProblem || got.IsFailingWork() {
			t.Errorf("the doctor finds %+v, want its own problem with the directory", got)
		}
		if got := status(c, x).Findings; findingOf(got, "provider corp").Level != client.LevelProblem {
			t.Errorf("right after the doctor, the status has the findings %+v, want the directory", got)
		}
	})
}

func TestExplainedOutageStaysAnOutage(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		// A leader without leases takes no forwarded pushes, so those through the halted node fail.
		withoutLeases := func(x *harness.Node, _ *config.Config) { x.Level = cluster.LeaseLevel - 1 }
		c := harness.StartWith(t, 3, harness.Options{EndsBroken: true, Configure: withoutLeases})
		halted := c.Follower()
		halted.SetBug(true)
		c.Leader().TriggerBug()

		everyMinute(func(int) { _ = halted.Push(harness.NewImage("team/app", "1")) })
		time.Sleep(2 * time.Minute)

		wantFailingWork(c, c.Leader(), "state", "can't apply a log entry", true)
		if got := status(c, c.Leader()).Findings; len(got) != 1 {
			t.Errorf("the findings are %+v, want only the halted state", got)
		}
	})
}

func TestProxyThatRefusesLayersIsAProblem(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "--open=true --trusted-proxies=127.0.0.0/8", "")
		x := c.Nodes[0]

		// open starts an upload as a proxy does, and then sends one more request for it, unless method is empty.
		open := func(method string) {
			forwarded := []string{"X-Forwarded-For", "192.0.2.1"}
			_, opened, err := x.Want(http.StatusAccepted, http.MethodPost, "/v2/app/blobs/uploads/", nil, forwarded...)
			c.Must(err)

			if method != "" {
				_, _, err = x.Do(method, opened.Header.Get("Location"), []byte("the beginning"), forwarded...)
				c.Must(err)
			}
		}

		for range 2 {
			everyMinute(func(int) { open(http.MethodPatch) })
			everyMinute(func(int) { open(http.MethodDelete) })
		}
		wantNoFindings(c, "with clients that abandon or cancel their uploads")

		everyMinute(func(int) { open("") })
		time.Sleep(time.Minute + time.Second)
		wantFailingWork(c, x, "proxied-uploads", "limits the size of requests", false)
	})
}

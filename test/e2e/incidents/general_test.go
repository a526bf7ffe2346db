//go:build e2e

package incidents

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
)

func TestFailingWorkAloneReportsEachOutage(t *testing.T) {
	for _, in := range incidents {
		// Without a valid certificate or a running node, no request reaches a handler.
		if !in.isOutage() || in.certificate > 0 || in.check == "" {
			continue
		}

		t.Run(in.name, func(t *testing.T) {
			t.Parallel()
			in.withoutChecks = true
			in.repair = nil

			bubble.Serial(t, func(t *testing.T) {
				s := newSite(t, in, new(samples))
				if in.prepare != nil {
					in.prepare(s)
				}
				in.cause(s)

				for range 3 {
					s.watch(time.Minute)
					checkClients(s, in)
				}

				findings, err := client.Diagnose.Do(t.Context(), s.entry().Control(), client.None{})
				s.Must(err)

				want := client.CheckName("layer-pulls")
				if in.pushFails {
					want = "layer-pushes"
				}
				if in.check == "quorum" {
					want = "admission" // A node without a lease refuses requests before it looks at them.
				}
				if !slices.ContainsFunc(findings, func(f client.Finding) bool { return f.Check == want }) {
					t.Errorf("the doctor finds %+v, want %s", findings, want)
				}
			})
		})
	}
}

func TestOrdinaryDayRaisesNoCriticalFinding(t *testing.T) {
	t.Parallel()

	bubble.Serial(t, func(t *testing.T) {
		s := newSite(t, incident{}, new(samples))
		addDeadUpstream(s)

		large := harness.NewImage("team/large", "1", 1<<20, 1<<20)
		s.Must(s.Nodes[0].As(s.login).Push(large))

		// Each hour has ten busy minutes, with a change of the cluster in their middle.
		changes := []func(*site){crashLeader, restartEachNode, cutOffLeader}
		for hour := range 24 {
			end := time.After(time.Hour)

			for minute := range 10 {
				if minute == 5 {
					changes[hour%len(changes)](s)
				}

				checkClients(s, incident{})
				misbehave(s, s.Nodes[hour/3%3], large)
				time.Sleep(time.Minute)
				checkOnlyUpstreamFails(s)
			}
			<-end
		}

		if s.logged("a problem has begun", "level=ERROR") {
			t.Error("a node has logged a critical finding, want none")
		}
		if !s.logged("a problem has begun", "upstream") {
			t.Error("no node has logged the dead upstream, want a problem")
		}
		if term := s.Leader().Cluster().Term(); term < 24 {
			t.Errorf("the day ends in term %d, want an election in every hour", term)
		}
	})
}

func checkOnlyUpstreamFails(s *site) {
	status, err := client.GetStatus.Do(s.T.Context(), s.Nodes[0].Control(), client.None{})
	s.Must(err)

	isUnexpected := func(f client.Finding) bool { return f.Check != "upstream "+deadUpstream }
	if status.Outage || slices.ContainsFunc(status.Findings, isUnexpected) {
		s.T.Fatalf("the status is %+v, want no outage, and no finding but the upstream", status)
	}
}

func crashLeader(s *site) {
	s.Leader().Kill()
	_, _ = s.try()

	startAll(s)
	s.WaitReady()
}

func cutOffLeader(s *site) {
	s.Net.Freeze(s.Leader().Name)
	<-time.After(8 * time.Second)
	s.Net.Heal()
}

// misbehave sends a wrong password and malformed requests, pulls from the dead upstream, and hangs up during transfers.
func misbehave(s *site, x *harness.Node, large harness.Image) {
	user := x.As(s.login)
	unique := strconv.FormatInt(time.Now().Unix(), 10)
	upload := "/v2/team/app/blobs/uploads/?digest=" + digest.FromString(unique).String()

	wantError := func(c *harness.Client, method, path string, body []byte) {
		response, _, err := c.Do(method, path, body)
		s.Must(err)
		if response.StatusCode < http.StatusBadRequest {
			s.T.Fatalf("%s %s got status %d, want an error", method, path, response.StatusCode)
		}
	}
	wantError(x.As(ociclient.Basic("mallory", unique)), http.MethodGet, "/v2/", nil)
	wantError(user, http.MethodPut, "/v2/team/app/manifests/"+unique, []byte("{"))
	wantError(user, http.MethodPost, upload, []byte("other content"))
	wantError(user, http.MethodGet, "/v2/team/app/blobs/sha256:"+unique, nil)
	wantError(user, http.MethodGet, "/v2/"+deadUpstream+"/app/manifests/"+unique, nil)

	hangUp := func(method, path, rest string, readBytes int64) {
		conn := s.Dial(x.Address())
		defer conn.Close()

		_, err := fmt.Fprintf(conn, "%s %s HTTP/1.1\r\nHost: %s\r\nAuthorization: %s\r\n%s",
			method, path, host, s.login, rest)
		s.Must(err)
		_, err = io.CopyN(io.Discard, conn, readBytes)
		s.Must(err)
	}
	hangUp(http.MethodPost, upload, "Content-Length: 1000\r\n\r\nthe beginning", 0)
	for d := range large.Blobs {
		hangUp(http.MethodGet, "/v2/team/large/blobs/"+d.String(), "\r\n", 100)
	}
}

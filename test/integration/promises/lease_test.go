package promises

import (
	"bytes"
	"io"
	"net/http"
	"slices"
	"syscall"
	"testing"
	"time"

	"pier/api/client"
	"pier/cluster"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// outlastLease lets the lease of a node end that can't renew it.
func outlastLease() { time.Sleep(model.LeaseTime) }

func TestCutOffNodeRefusesWhatItCannotProve(t *testing.T) {
	for _, role := range tier.Pick([]string{"leader"}, []string{"leader", "follower", "cache node"}) {
		bubble.Run(t, role, func(t *testing.T) {
			s := startClosedSite(t, "", "", "", "--capacity=0 --voter=false")
			x := map[string]*harness.Node{"leader": s.Leader(), "cache node": s.Nodes[3]}[role]
			if x == nil {
				x = s.Others(s.Leader())[0]
			}

			cutOff(s.Cluster, x)
			s.Must(s.as("keeper", s.Others(x)[0]).PushPatiently(harness.NewImage("app", "latest", 1000)))

			s.wantServed(x, append(s.leasedPaths(), "/readyz")...)
			s.wantUnproven(x, s.tagPaths()...)

			outlastLease()
			s.wantUnproven(x, slices.Concat(s.tagPaths(), s.leasedPaths(), []string{"/readyz", "/readyz?for=restart"})...)
			if x.Logged("this node refuses clients", "pier cluster serve-stale") != 1 {
				t.Errorf("the log of %s doesn't say once that the node refuses clients, and how to change that", x.Name)
			}

			s.Net.Heal()
			awaitReadyForPushes(s.Cluster, x)
			s.wantServed(x, slices.Concat(s.tagPaths(), s.leasedPaths(), []string{"/readyz"})...)
		})
	}
}

func TestLeaseIsNotKeptAcrossARestart(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := startClosedSite(t, "", "", "")
		x := s.Follower()

		cutOff(s.Cluster, x)
		x.Kill()
		x.Start()
		s.wantUnproven(x, s.leasedPaths()...)

		s.Net.Heal()
		s.WaitReady()
	})
}

func TestPullsWaitOutAnElection(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startClosedSite(t, "", "", "")
		leader := s.Leader()
		survivors := s.Others(leader)

		// The survivors can't elect a leader for longer than an ordinary election takes.
		leader.Kill()
		s.Net.Cut(survivors[0].Name, survivors[1].Name)
		time.AfterFunc(cluster.ElectionTimeout/2, s.Net.Heal)

		s.wantServed(survivors[0], slices.Concat(s.leasedPaths(), s.tagPaths())...)
		leader.Start()
		s.WaitReady()
	})
}

func TestOperatorAndMonitoringWorkWithoutAQuorum(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startClosedSite(t, "", "", "")
		x := s.Follower()
		cutOff(s.Cluster, x)
		outlastLease()

		remote, err := client.GetStatus.Do(t.Context(), s.remote(x, client.Options{}), client.None{})
		if err != nil || remote.Quorum || !remote.RefusesPulls {
			t.Errorf("the status over the network = %+v, %v, want no quorum and refused pulls", remote, err)
		}

		s.Eventually("the metrics say that pulls have stopped", func() bool {
			metrics, _, err := s.as("keeper", x).Want(http.StatusOK, http.MethodGet, "/metrics", nil)
			return err == nil && bytes.Contains(metrics, []byte(`pier_tolerated_node_failures{operation="pull"} -1`))
		})

		rescue := x.Operator()
		s.Must(rescue.PullDigests(s.img))

		_, resp, err := rescue.Want(http.StatusOK, http.MethodGet, "/v2/app/manifests/latest", nil)
		s.Must(err)
		if warnings := client.Warnings(resp.Header); len(warnings) != 1 || !client.IsQuorumWarning(warnings[0]) {
			t.Errorf("the operator's pull by tag has the warnings %q, want one about the quorum", warnings)
		}

		s.Net.Heal()
	})
}

func TestOneCommandLetsTheLastNodeServeUntilTheQuorumReturns(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startClosedSite(t, "", "", "")
		x := s.Follower()
		serveStale := func() bool {
			result, err := client.ServeStale.Do(t.Context(), x.Control(), client.ServeStaleRequest{})
			s.Must(err)
			return result.ServesStale
		}

		if serveStale() {
			t.Error("a node with a quorum has switched to serving a stale state, want no change")
		}
		wantRefusal(t, client.ServeStale.Run(t.Context(), s.remote(x, client.Options{}), client.ServeStaleRequest{}),
			"on the node itself")

		s.Eventually("the node has caught up after its start", func() bool {
			_, _, err := x.Want(http.StatusOK, http.MethodGet, "/readyz?for=restart", nil)
			return err == nil
		})
		for _, other := range s.Others(x) {
			other.Kill()
		}
		outlastLease()
		s.wantUnproven(x, "/readyz")

		if !serveStale() {
			t.Error("the last node hasn't switched to serving a stale state")
		}
		s.wantServed(x, slices.Concat(s.tagPaths(), s.leasedPaths(), []string{"/readyz", "/readyz?for=restart"})...)
		if reported := status(s.Cluster, x); reported.RefusesPulls {
			t.Errorf("the status of a node that serves a stale state = %+v, want no refused pulls", reported)
		}

		for _, other := range s.Others(x) {
			other.Start()
		}
		s.WaitReady()
		awaitReadyForPushes(s.Cluster, x)

		cutOff(s.Cluster, x)
		outlastLease()
		s.wantUnproven(x, s.leasedPaths()...)
		s.Net.Heal()
	})
}

func TestSettingLetsARemoteSiteServeWhatItKnows(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := startClosedSite(t, "", "--capacity=0 --voter=false --serve-stale=true")
		site := s.Nodes[1]
		cutOff(s.Cluster, site)

		for range 2 {
			outlastLease()
			s.wantServed(site, slices.Concat(s.tagPaths(), s.leasedPaths(), []string{"/readyz"})...)
			wantRefusal(t, s.as("guest", site).Pull(s.img), "with a warning")

			site.Stop()
			site.Start()
		}

		s.Net.Heal()
		s.WaitReady()
	})
}

func TestRunningDownloadOutlastsTheLease(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := startClosedSite(t, "", "", "")
		x := s.Follower()

		large := harness.NewImage("app", "large", 8<<20)
		s.Must(s.as("keeper", x).Push(large))

		for d, content := range large.Blobs {
			if len(content) < 1<<20 {
				continue
			}

			resp, err := s.as("guest", x).Open(t.Context(), http.MethodGet, "/v2/app/blobs/"+d.String(), nil)
			s.Must(err)
			cutOff(s.Cluster, x)
			outlastLease()
			s.wantUnproven(x, "/v2/")

			if got, err := io.ReadAll(resp.Body); err != nil || !bytes.Equal(got, content) {
				t.Errorf("a download that began under the lease ended with %d bytes and %v, want the layer", len(got), err)
			}
			s.Must(resp.Body.Close())
		}

		s.Net.Heal()
	})
}

// A node that can't apply changes has outdated permissions, so the leader has to decide about each request.
func TestNodeThatCannotCatchUpForwardsItsRequests(t *testing.T) {
	faults := map[string]func(*harness.Cluster, *harness.Node){
		"a failed disk": func(_ *harness.Cluster, x *harness.Node) { x.Node.Disk().Fail(syscall.EROFS) },
		"a halted state": func(c *harness.Cluster, x *harness.Node) {
			x.SetBug(true)
			c.Leader().TriggerBug()
		},
	}

	for name, inject := range faults {
		bubble.Run(t, name, func(t *testing.T) {
			s := startClosedSite(t, "", "", "")
			leader, x := s.Leader(), s.Follower()
			inject(s.Cluster, x)

			// The node still has its lease at first.
			s.img = harness.NewImage("app", "latest", 1000)
			s.Must(s.as("keeper", leader).Push(s.img))
			s.Must(s.as("guest", x).PullDigests(s.img))
			s.wantServed(x, append(s.tagPaths(), client.Prefix+"/repositories")...)

			s.addRobot(leader, "newcomer", "push")
			s.Must(client.RemovePrincipal.Run(t.Context(), leader.Control(), client.RemovalRequest{Name: "guest"}))
			for _, path := range []string{"/v2/app/manifests/latest", "/token?service=pier"} {
				_, _, err := s.as("guest", x).Want(http.StatusUnauthorized, http.MethodGet, path, nil)
				s.Must(err)
			}

			s.addRobot(leader, "guest", "pull")
			s.wantServed(x, slices.Concat(s.tagPaths(), s.leasedPaths())...)
			s.Must(s.as("newcomer", x).Pull(s.img))
			s.Must(s.as("newcomer", x).Push(harness.NewImage("app", "forwarded", 1000)))

			err := client.LeaveCluster.Run(t.Context(), s.remote(x, client.Options{}), client.LeaveRequest{})
			if err == nil || len(status(s.Cluster, leader).Nodes) != 3 {
				t.Errorf("asking the node to leave = %v, want a refusal, and above all not the leader's departure", err)
			}

			cutOff(s.Cluster, x)
			time.Sleep(cluster.ElectionTimeout)
			s.wantUnproven(x, "/v2/", "/readyz")

			x.Kill()
			x.SetBug(false)
			s.Net.Heal()
			x.Start()
			s.WaitReady()
		})
	}
}

// The setting is for a node that reaches nobody. One that reaches the leader still prefers the leader's answer.
func TestNodeThatMayServeAStaleStateForwardsItsRequestsToo(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := startClosedSite(t, "--serve-stale=true", "--serve-stale=true", "--serve-stale=true")
		leader, x := s.Leader(), s.Follower()

		x.Node.Disk().Fail(syscall.EROFS)
		s.Must(removeGuest(t.Context(), s, leader.Control()))
		if s.servesGuest(x) {
			t.Error("a node that can't catch up serves a removed robot, although it reaches the leader")
		}

		x.Kill()
		x.Start()
		s.WaitReady()
	})
}

// Until the registry has a user, each node's own settings say whether it requires a login.
func TestForwardingOpensNoNodeToStrangers(t *testing.T) {
	const closed = "--trusted-proxies=192.0.2.1/32"

	for leaderFlags, want := range map[string]int{closed: http.StatusUnauthorized, "": http.StatusServiceUnavailable} {
		bubble.Run(t, http.StatusText(want), func(t *testing.T) {
			c := harness.StartWithFlags(t, "", leaderFlags, closed+" --voter=false")
			leader, x := c.Nodes[0], c.Nodes[1]

			x.Node.Disk().Fail(syscall.EROFS)
			c.Must(client.SetPolicy.Run(t.Context(), leader.Control(), client.Policy{Pattern: "**", KeepLast: 5}))
			outlastLease()

			_, _, err := x.Want(want, http.MethodGet, "/v2/", nil)
			c.Must(err)

			x.Kill()
			x.Start()
			c.WaitReady()
		})
	}
}

func TestNodesThatCannotWriteVouchForEachOther(t *testing.T) {
	for _, nodes := range [][]string{{""}, {"", "", ""}} {
		bubble.Run(t, map[int]string{1: "one node", 3: "three nodes"}[len(nodes)], func(t *testing.T) {
			s := startClosedSite(t, nodes...)
			for _, x := range s.Nodes {
				x.SetBug(true)
			}
			s.Leader().TriggerBug()

			outlastLease()
			outlastLease()
			for _, x := range s.Nodes {
				s.wantServed(x, slices.Concat(s.tagPaths(), s.leasedPaths(), []string{"/readyz"})...)
				s.Must(s.as("guest", x).Pull(s.img))
			}

			// One voter of three proves nothing, but the command works on a halted node too.
			if x := s.Nodes[0]; len(nodes) > 1 {
				cutOff(s.Cluster, x)
				outlastLease()
				s.wantUnproven(x, slices.Concat(s.tagPaths(), s.leasedPaths())...)

				s.Must(client.ServeStale.Run(t.Context(), x.Control(), client.ServeStaleRequest{}))
				s.wantServed(x, slices.Concat(s.tagPaths(), s.leasedPaths(), []string{"/readyz"})...)
				s.Net.Heal()
			}

			for _, x := range s.Nodes {
				x.Kill()
				x.SetBug(false)
				x.Start()
			}
			s.WaitReady()
		})
	}
}

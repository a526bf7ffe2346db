//go:build e2e

package incidents

import (
	"net/http"
	"os"
	"time"

	"pier/api/client"
	"pier/images/mirror"
	"pier/images/propose"
	"pier/internal/egress"
	"pier/test/kit/fakes3"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/testca"
)

// incident is something that happens to a cluster. The expected severities follow from what its clients experience.
type incident struct {
	name  string
	nodes int // three by default
	// certificate is the lifetime of the nodes' certificate. If it is zero, the nodes serve plain HTTP.
	certificate time.Duration

	// withoutChecks leaves the nodes with only the rule about failing work.
	withoutChecks bool

	prepare func(*site) // may be nil
	cause   func(*site)
	repair  func(*site) // may be nil

	pushFails, pullFails bool
	// alert must fire. If it is empty, no alert may fire.
	alert string
	// check is the check that reports the problem, in `pier doctor` and in the log.
	check string
	// status is a part of the status's problems or findings.
	status string
}

func (in incident) isOutage() bool { return in.pushFails || in.pullFails }

var incidents = []incident{
	{name: "nothing happens", cause: func(*site) {}},
	{name: "rolling restart", cause: restartEachNode},
	{name: "intended refusals", cause: provokeRefusals},
	{
		name:   "a follower dies",
		cause:  func(s *site) { s.Follower().Kill() },
		repair: startAll,
		alert:  "PierNodeDown", check: "reach", status: "does not answer",
	},
	{
		name:  "the leader dies",
		cause: func(s *site) { s.Leader().Kill() },
		alert: "PierCannotLoseNode", check: "reach", status: "does not answer",
	},
	{
		name:      "a second node dies",
		prepare:   killFollowerAndWait,
		cause:     func(s *site) { s.Leader().Kill() },
		repair:    startAll,
		pushFails: true, pullFails: true,
		alert: "PierNoLeader", check: "quorum", status: "no majority",
	},
	{
		name: "the last node dies",
		prepare: func(s *site) {
			killFollowerAndWait(s)
			s.Leader().Kill()
			s.watch(4 * time.Minute)
		},
		cause:     killAll,
		pushFails: true, pullFails: true,
		alert: "PierTargetsGone",
	},
	{
		name: "the only node dies", nodes: 1,
		cause:     killAll,
		pushFails: true, pullFails: true,
		alert: "PierTargetsGone",
	},
	{
		name: "a link breaks",
		cause: func(s *site) {
			ends := s.Others(s.Leader())
			s.Net.Cut(ends[0].Name, ends[1].Name)
		},
		repair: func(s *site) { s.Net.Heal() },
		alert:  "PierDoctorProblem", check: "reach", status: "can't reach",
	},
	{
		name:   "a node is cut off",
		cause:  func(s *site) { s.Net.Freeze(s.Follower().Name) },
		repair: func(s *site) { s.Net.Heal() },
		alert:  "PierCannotLoseNode", check: "reach", status: "does not answer",
	},
	{
		name:   "one disk fills up",
		cause:  func(s *site) { s.Follower().Disk.Fill(0) },
		repair: freeDisks,
		alert:  "PierDoctorProblem", check: "disk", status: "has a full disk",
	},
	{
		name:      "all disks fill up",
		cause:     onEachNode(func(x *harness.Node) { x.Disk.Fill(0) }),
		repair:    freeDisks,
		pushFails: true,
		alert:     "PierPushesFail", check: "disk", status: "every node has a full disk",
	},
	{
		name: "the only disk runs out of inodes", nodes: 1,
		cause:     onEachNode(func(x *harness.Node) { x.Disk.ExhaustInodes() }),
		pushFails: true,
		alert:     "PierPushesFail", check: "disk", status: "has a full disk",
	},
	{
		name: "the certificate expires", certificate: 65 * time.Minute,
		prepare:   func(s *site) { s.watch(time.Until(s.expiry)) },
		cause:     func(*site) {},
		repair:    func(s *site) { s.issueCertificate(host, year) },
		pushFails: true, pullFails: true,
		alert: "PierDoctorCritical", check: "certificate", status: "the certificate expired",
	},
	{
		name: "a renewal breaks the certificate file", certificate: year,
		cause: func(s *site) { s.Must(os.WriteFile(s.certificateFile, []byte("broken"), 0o600)) },
		alert: "PierDoctorProblem", check: "certificate", status: "certificate",
	},
	{
		name: "a renewal installs another host's certificate", certificate: year,
		cause:     func(s *site) { s.issueCertificate("192.0.2.1", year) },
		pushFails: true, pullFails: true,
		alert: "PierDoctorCritical", check: "hostnames", status: "does not cover",
	},
	{
		name: "a renewal comes from a CA that the clients don't trust", certificate: year,
		cause: func(s *site) {
			trusted := s.ca
			s.ca = testca.NewCA("unknown", 2*year)
			s.issueCertificate(host, year)
			s.ca = trusted

			s.traffic = func() { _, _ = s.try() }
		},
		repair:    func(s *site) { s.issueCertificate(host, year) },
		pushFails: true, pullFails: true,
		alert: "PierDoctorCritical", check: "handshakes", status: "refuses the new one",
	},
	{
		name: "a renewal has no names", certificate: year,
		cause:  func(s *site) { s.issueCertificate("", year) },
		repair: func(s *site) { s.issueCertificate(host, year) },
		alert:  "PierDoctorProblem", check: "certificate", status: "no DNS name or IP address",
	},
	{
		name: "a follower halts",
		cause: func(s *site) {
			s.Follower().SetBug(true)
			s.Leader().TriggerBug()
		},
		alert: "PierStateDamaged", check: "state", status: "can't apply a log entry",
	},
	{
		name: "all nodes halt",
		cause: func(s *site) {
			for _, x := range s.Nodes {
				x.SetBug(true)
			}
			s.Leader().TriggerBug()
		},
		pushFails: true,
		alert:     "PierPushesFail", check: "state", status: "can't apply a log entry",
	},
	{
		name:      "all replicas of a layer are lost",
		cause:     loseLayer,
		pullFails: true,
		alert:     "PierDoctorCritical", check: "blobs", status: "no node has all layers",
	},
	{
		name:      "no node can read the layers",
		cause:     makeLayersUnreadable,
		pullFails: true,
		alert:     "PierDoctorCritical", check: "layer-pulls", status: "pulling layers has been failing",
	},
	{
		name:    "all requests are for a dead upstream",
		prepare: addDeadUpstream,
		cause:   pullFromDeadUpstream,
		alert:   "PierDoctorProblem", check: "upstream " + deadUpstream, status: "pulling from the upstream",
	},
	{
		name:      "the bucket fails",
		prepare:   moveLayersToBucket,
		cause:     func(s *site) { s.s3.Intercept(".", fakes3.MaintenancePage) },
		repair:    func(s *site) { s.s3.Heal() },
		pullFails: true,
		alert:     "PierLayersUnavailable", check: "bucket", status: "can't use the bucket",
	},
	{
		name:      "the bucket loses the only copy of a layer",
		prepare:   moveLayersToBucket,
		cause:     func(s *site) { s.objects.Delete("pier/blobs/") },
		pullFails: true,
		alert:     "PierDoctorCritical", check: "blobs", status: "no node has all layers",
	},
}

func onEachNode(act func(*harness.Node)) func(*site) {
	return func(s *site) {
		for _, x := range s.Nodes {
			act(x)
		}
	}
}

var (
	killAll   = onEachNode((*harness.Node).Kill)
	freeDisks = onEachNode(func(x *harness.Node) { x.Disk.Free() })
	startAll  = onEachNode(func(x *harness.Node) {
		if !x.Running() {
			x.Start()
		}
	})
)

// killFollowerAndWait lets the alerts about a dead node fire, so that the test can see whether they stay.
func killFollowerAndWait(s *site) {
	s.Follower().Kill()
	s.watch(warningDelay)
}

func restartEachNode(s *site) {
	for _, x := range s.Nodes {
		x.Stop()
		s.watch(scrapeInterval)

		x.Start()
		s.Eventually(x.Name+" passes the restart probe", func() bool { return s.passes(x, "/readyz?for=restart") })
	}
}

func provokeRefusals(s *site) {
	x := s.Nodes[0]
	policy := client.Policy{Pattern: "team/app", Immutable: []string{"1"}}
	s.Must(client.SetPolicy.Run(s.T.Context(), x.Control(), policy))

	for range warningDelay / scrapeInterval {
		if x.As(s.login).Push(harness.NewImage("team/app", "1", 1000)) == nil {
			s.T.Fatal("a push has moved an immutable tag, want a refusal")
		}

		for _, credentials := range []string{"", "Bearer invalid", ociclient.Basic("nobody", "")} {
			response, _, err := x.As(credentials).Do(http.MethodGet, "/v2/team/app/manifests/1", nil)
			s.Must(err)
			if response.StatusCode < http.StatusBadRequest {
				s.T.Fatalf("a pull without a valid login got status %d, want a refusal", response.StatusCode)
			}
		}

		s.watch(scrapeInterval)
	}

	if x.Logged("immutable") == 0 || x.Logged("the token is invalid") == 0 {
		s.T.Error("the log lacks the reasons of the refusals")
	}
}

func loseLayer(s *site) {
	layer := s.image.AnyBlob()
	for _, x := range s.Nodes {
		s.Must(os.Remove(x.BlobPath(layer)))
	}
}

// moveLayersToBucket leaves the image's layers only in a bucket.
func moveLayersToBucket(s *site) {
	s.objects = fakes3.New(s.T)
	s.s3 = s.objects.Serve(s.Net, fakes3.Address)

	location := client.BucketLocation{URL: "s3://images/pier", Endpoint: fakes3.Endpoint}
	request := client.BucketRequest{BucketLocation: location, InClear: true}
	s.Must(client.SetBucket.Run(s.T.Context(), s.Nodes[0].Control(), request))
	s.watch(2 * time.Minute)

	// A full disk makes a node evict its copies.
	for _, x := range s.Nodes {
		x.Disk.Fill(-1 << 40)
		s.Eventually(x.Name+" has evicted its layers", func() bool {
			s.passes(x, "/readyz?for=push")
			return len(x.Files()) == 0
		})
		x.Disk.Free()
	}
	s.watch(2 * time.Minute)
}

func makeLayersUnreadable(s *site) {
	images := []harness.Image{s.NewFragileImage("team/app", "2"), s.NewFragileImage("team/app", "3")}
	for _, img := range images {
		s.Must(s.entry().As(s.login).Push(img))
	}
	s.Quiesce()

	for _, x := range s.Nodes {
		x.MakeUnreadable(images...)
	}

	s.image = images[0]
	s.traffic = func() {
		for _, img := range images {
			_ = s.entry().As(s.login).Pull(img)
		}
	}
}

const deadUpstream = "hub.example"

func addDeadUpstream(s *site) {
	u := mirror.NewUpstream(deadUpstream)
	u.URL = "http://" + s.Net.Address()
	u.Network = egress.Loopback

	s.Must(s.Leader().Mirror().Put(s.T.Context(), propose.Internal("test"), u))
	s.Quiesce()
}

func pullFromDeadUpstream(s *site) {
	s.traffic = func() {
		for _, name := range []string{"/app", "/base"} {
			_ = s.entry().As(s.login).Pull(harness.NewImage(deadUpstream+name, "1"))
		}
	}
}

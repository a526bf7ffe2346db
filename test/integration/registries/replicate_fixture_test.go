package registries

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/cmd/pier/replicate"
	"pier/images/remote"
	"pier/images/transfer"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/upstream"
)

// exportSite is a source cluster with a destination.
type exportSite struct {
	*harness.Cluster
	// source pushes to the cluster, and api is the client with which the replication reads.
	source *harness.Client
	api    *client.Client
	login  client.Login
	to     *destination
}

// withSite runs a test in a bubble, with a single node and a destination that has no referrers API.
func withSite(t *testing.T, test func(s *exportSite)) {
	bubble.Test(t, func(t *testing.T) { test(newSite(harness.Start(t, 1))) })
}

func newSite(c *harness.Cluster) *exportSite {
	s := &exportSite{Cluster: c, source: c.Nodes[0].Client, api: c.Nodes[0].Control()}

	s.to = &destination{registry: upstream.NewWritable()}
	s.to.url = s.serve(s.to)
	s.to.client = s.clientOf(s.serve(s.to.registry))
	return s
}

// usePier makes a new Pier the destination, and returns its node.
func (s *exportSite) usePier() *harness.Node {
	x := harness.StartWith(s.T, 1, harness.Options{Net: s.Net}).Nodes[0]
	s.to = &destination{url: x.URL(), client: x.Client}
	return x
}

func (s *exportSite) serve(h http.Handler) string {
	listener, err := s.Net.Of("elsewhere").Listen(s.Net.Address())
	s.Must(err)

	server := &http.Server{Handler: h}
	go func() { _ = server.Serve(listener) }()
	s.T.Cleanup(func() { _ = server.Close() })
	return "http://" + listener.Addr().String()
}

func (s *exportSite) clientOf(url string) *harness.Client {
	c := *s.Nodes[0].Client
	c.Name = "the destination"
	c.BaseURL = func() string { return url }
	return &c
}

// destination records the requests of the replication, and can fail on demand.
type destination struct {
	url            string
	user, password string
	// client reaches the registry without being recorded or disturbed.
	client   *harness.Client
	registry http.Handler

	mu       sync.Mutex
	fault    upstream.Fault
	requests []string
}

func (d *destination) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	d.mu.Lock()
	d.requests = append(d.requests, r.Method+" "+r.URL.RequestURI())
	fault := d.fault
	d.mu.Unlock()

	if fault != nil {
		fault(w, r, d.registry)
	} else {
		d.registry.ServeHTTP(w, r)
	}
}

func (d *destination) fail(fault upstream.Fault) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fault = fault
}

// takeRequests returns the requests since the last call, as "METHOD PATH?QUERY".
func (d *destination) takeRequests() []string {
	d.mu.Lock()
	defer d.mu.Unlock()

	requests := d.requests
	d.requests = nil
	return requests
}

func beginningWith(requests []string, prefixes ...string) []string {
	return slices.DeleteFunc(slices.Clone(requests), func(request string) bool {
		return !slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(request, prefix) })
	})
}

func writesIn(requests []string) []string {
	return beginningWith(requests, "POST", "PUT", "PATCH", "DELETE")
}

// refuse returns a fault that responds with an error in the format of the registry API.
func refuse(status int, code, message string) upstream.Fault {
	return func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		w.WriteHeader(status)
		_ = json.NewEncoder(w).Encode(map[string]any{"errors": []any{map[string]string{"code": code, "message": message}}})
	}
}

// hangUp is a fault that closes each connection, like a registry that is down.
func hangUp(http.ResponseWriter, *http.Request, http.Handler) { panic(http.ErrAbortHandler) }

// push pushes an image or an attachment to the source, and returns it.
func (s *exportSite) push(img harness.Image) harness.Image {
	s.T.Helper()
	s.Must(s.source.Push(img))
	return img
}

func newImage(repo, tag string) harness.Image { return harness.NewImage(repo, tag, 100) }

func newSBOM(subject harness.Image) harness.Image {
	return harness.NewAttachment(subject, "application/spdx+json", []byte(`{"spdxVersion":"SPDX-2.3"}`))
}

func withTag(img harness.Image, tag string) harness.Image {
	img.Tag = tag
	return img
}

func inRepo(img harness.Image, repo string) harness.Image {
	img.Repo = repo
	return img
}

// platformOf returns the same one of a multi-platform image's platforms on each call.
func platformOf(index harness.Image) harness.Image {
	var platform harness.Image
	for d, body := range index.Platforms {
		if d > platform.Digest {
			platform = harness.Image{Repo: index.Repo, Tag: d.String(), Digest: d, Manifest: body}
		}
	}
	return platform
}

func imageOf(repo string, a cosign.Artifact) harness.Image {
	img := harness.Image{Repo: repo, Tag: a.Tag, Digest: a.Digest(), Manifest: a.Body(), Blobs: a.Blobs}
	if img.Tag == "" {
		img.Tag = img.Digest.String()
	}
	return img
}

// addRobot creates a robot with grants such as pull:team/**. The first call turns on access control.
func addRobot(c *harness.Cluster, x *harness.Node, name string, grants ...string) (secret string) {
	c.T.Helper()
	ctx := c.T.Context()

	if access, _ := client.ListAccess.Do(ctx, x.Control(), client.None{}); len(access.Principals) == 0 {
		c.Must(client.AddUser.Run(ctx, x.Control(), client.UserRequest{Name: "root", Password: "root's password"}))
	}

	request := client.RobotRequest{Name: name}
	for _, grant := range grants {
		right, pattern, _ := strings.Cut(grant, ":")
		request.Grants = append(request.Grants, client.Grant{Right: right, Pattern: pattern})
	}

	robot, err := client.AddRobot.Do(ctx, x.Control(), request)
	c.Must(err)
	return robot.Secret
}

// useRobots lets the replication read with the given grants, and gives s.source the permission to push.
func (s *exportSite) useRobots(grants ...string) {
	x := s.Nodes[0]
	s.source = x.As(ociclient.Basic("ci", addRobot(s.Cluster, x, "ci", "push:**")))

	s.login = client.Login{Robot: "replicator", Token: addRobot(s.Cluster, x, "replicator", grants...)}
	s.api = client.New(client.Options{Server: x.URL(), Login: s.login, Dial: s.DialContext})
}

func (s *exportSite) connect(ctx context.Context) (*remote.Client, error) {
	o := transfer.OpenOptions{User: s.to.user, Password: s.to.password, Dial: s.DialContext}
	return transfer.Connect(ctx, s.to.url, o)
}

func following(patterns ...string) transfer.ReplicateOptions {
	return transfer.ReplicateOptions{Patterns: patterns}
}

// tryCopy does the work of `pier export URL`.
func (s *exportSite) tryCopy(o transfer.ReplicateOptions) (transfer.Result, error) {
	to, err := s.connect(s.T.Context())
	if err != nil {
		return transfer.Result{}, err
	}
	defer to.CloseIdleConnections()

	return transfer.NewReplicator(s.api.Strict(), to, o).Copy(s.T.Context(), nil)
}

// copy is like tryCopy, and checks which images fail. Each failure is written as "IMAGE part of the reason".
func (s *exportSite) copy(o transfer.ReplicateOptions, failures ...string) transfer.Result {
	s.T.Helper()

	result, err := s.tryCopy(o)
	s.Must(err)

	isExpected := func(got transfer.Failure, want string) bool {
		name, reason, _ := strings.Cut(want, " ")
		return got.Image == name && strings.Contains(got.Reason, reason)
	}
	if !slices.EqualFunc(result.Failures, failures, isExpected) {
		s.T.Errorf("the failures are %v, want %q", result.Failures, failures)
	}
	return result
}

// job is a running `pier export URL --follow`.
type job struct {
	site *exportSite
	stop func() error

	mu       sync.Mutex
	current  time.Time
	failures []transfer.Failure
}

// follow starts a job that compares all images only at its start, so that everything else depends on the events.
func (s *exportSite) follow(patterns ...string) *job {
	return s.followEvery(1000*time.Hour, patterns...)
}

func (s *exportSite) followEvery(every time.Duration, patterns ...string) *job {
	j := &job{site: s}

	o := replicate.Options{
		Patterns: patterns,
		Every:    every,
		Connect:  s.connect,
		Warn:     func(text string) { s.T.Log("warning:", text) },
		OnAttempt: func(attempt replicate.Attempt) {
			j.mu.Lock()
			defer j.mu.Unlock()
			j.failures = append(j.failures, attempt.Failures...)
		},
		OnCurrent: func(current time.Time) {
			j.mu.Lock()
			defer j.mu.Unlock()
			j.current = current
		},
	}

	ctx, cancel := context.WithCancel(s.T.Context())
	ended := make(chan error, 1)
	go func(api *client.Client) { ended <- replicate.Follow(ctx, api, o) }(s.api)

	j.stop = sync.OnceValue(func() error {
		cancel()
		return <-ended
	})
	s.T.Cleanup(func() { _ = j.stop() })
	return j
}

// isCurrentAt reports whether the job says that all changes before a time have arrived.
func (j *job) isCurrentAt(t time.Time) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.current.After(t)
}

// catchUp waits until the job says that all changes so far have arrived.
func (j *job) catchUp() {
	j.site.T.Helper()

	now := time.Now()
	j.site.Eventually("the destination is current", func() bool { return j.isCurrentAt(now) })
}

// wantBehind lets the job work for a while, and checks that it doesn't call the destination current.
func (j *job) wantBehind(since time.Time) {
	j.site.T.Helper()

	j.site.pass(40 * time.Second)
	if j.isCurrentAt(since) {
		j.site.T.Error("the job calls the destination current, want it to be behind")
	}
}

// hasNamed reports whether the job has named an image as a failure with the given reason.
func (j *job) hasNamed(image, reason string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()

	return slices.ContainsFunc(j.failures, func(f transfer.Failure) bool {
		return f.Image == image && strings.Contains(f.Reason, reason)
	})
}

// pass lets time pass on the fake clock.
func (s *exportSite) pass(d time.Duration) { <-time.After(d) }

// wantImages checks that the destination serves images with their tags and all their parts.
func (s *exportSite) wantImages(images ...harness.Image) {
	s.T.Helper()
	for _, img := range images {
		if err := s.to.client.Pull(img); err != nil {
			s.T.Errorf("the destination lacks %s:%s: %v", img.Repo, img.Tag, err)
		}
	}
}

// wantAbsent checks that the destination has neither the tags nor the manifests of images.
func (s *exportSite) wantAbsent(images ...harness.Image) {
	s.T.Helper()
	for _, img := range images {
		for _, reference := range []string{img.Tag, img.Digest.String()} {
			path := "/v2/" + img.Repo + "/manifests/" + reference
			if _, _, err := s.to.client.Want(http.StatusNotFound, http.MethodGet, path, nil); err != nil {
				s.T.Errorf("the destination has %s, want it to be absent: %v", path, err)
			}
		}
	}
}

// wantReferrers checks that a client finds exactly the given referrers at the destination, and can pull them.
func (s *exportSite) wantReferrers(subject harness.Image, referrers ...harness.Image) {
	s.T.Helper()
	s.wantImages(referrers...)

	var got, want []digest.Digest
	for _, entry := range s.referrersOf(subject) {
		got = append(got, entry.Digest)
	}
	for _, referrer := range referrers {
		want = append(want, referrer.Digest)
	}

	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		s.T.Errorf("the destination lists the referrers %v for %s, want %v", got, subject.Digest, want)
	}
}

// referrersOf asks the destination as a client does: first its referrers API, and then the fallback tag.
func (s *exportSite) referrersOf(subject harness.Image) []v1.Descriptor {
	s.T.Helper()
	prefix := "/v2/" + subject.Repo

	body, _, apiErr := s.to.client.Want(http.StatusOK, http.MethodGet, prefix+"/referrers/"+subject.Digest.String(), nil)
	if apiErr != nil {
		var tagErr error
		body, _, tagErr = s.to.client.Want(http.StatusOK, http.MethodGet, prefix+"/manifests/"+fallbackTag(subject), nil)
		if tagErr != nil {
			s.T.Log(errors.Join(apiErr, tagErr))
			return nil
		}
	}

	var index v1.Index
	s.Must(json.Unmarshal(body, &index))
	return index.Manifests
}

func fallbackTag(subject harness.Image) string { return "sha256-" + subject.Digest.Encoded() }

// isolate cuts a node off from the other nodes, but not from clients.
func (s *exportSite) isolate(x *harness.Node) {
	for _, other := range s.Others(x) {
		s.Net.Cut(x.Name, other.Name)
	}
}

package promises

import (
	"net/http"
	"strings"
	"testing"

	"pier/api/client"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
)

// closedSite is a cluster that requires logins, and has an image that all its nodes have served.
type closedSite struct {
	*harness.Cluster
	img harness.Image
	// secrets holds the secrets of the robots "keeper", an administrator, and "guest", who may only pull.
	secrets map[string]string
}

// startClosedSite starts a node for each entry of flags.
func startClosedSite(t *testing.T, flags ...string) closedSite {
	s := closedSite{Cluster: harness.StartWithFlags(t, "", flags...), secrets: make(map[string]string)}
	s.addAccounts()

	s.img = harness.NewImage("app", "latest", 1000)
	s.Must(s.as("keeper", s.Nodes[0]).Push(s.img))
	for _, x := range s.Nodes {
		s.Must(s.as("guest", x).Pull(s.img))
	}

	s.Quiesce()
	return s
}

func (s closedSite) addAccounts() {
	first := s.Nodes[0]

	s.Must(client.AddUser.Run(s.T.Context(), first.Control(), client.UserRequest{Name: "root", Password: "root's own"}))
	s.addRobot(first, "keeper", "admin")
	s.addRobot(first, "guest", "pull")
}

func (s closedSite) addRobot(via *harness.Node, name, right string) {
	request := client.RobotRequest{Name: name, Grants: []client.Grant{{Right: right, Pattern: "**"}}}
	robot, err := client.AddRobot.Do(s.T.Context(), via.Control(), request)
	s.Must(err)

	s.secrets[name] = robot.Secret
}

// as returns a registry client of a node that logs in as a robot.
func (s closedSite) as(robot string, x *harness.Node) *harness.Client {
	return x.As(ociclient.Basic(robot, s.secrets[robot]))
}

// remote returns a client of the admin API that reaches a node over the network, as the administrator.
func (s closedSite) remote(x *harness.Node, opts client.Options) *client.Client {
	opts.Server = x.URL()
	opts.Dial = s.DialContext
	opts.Login = client.Login{Robot: "keeper", Token: s.secrets["keeper"]}
	return client.New(opts)
}

// cutOff separates a node from all others. Clients still reach it.
func cutOff(c *harness.Cluster, x *harness.Node) {
	for _, other := range c.Others(x) {
		c.Net.Cut(x.Name, other.Name)
	}
}

// leasedPaths returns one request for each kind that needs only a lease.
func (s closedSite) leasedPaths() []string {
	return []string{
		"/v2/",
		"/v2/app/manifests/" + s.img.Digest.String(),
		"/v2/app/blobs/" + s.img.AnyBlob().String(),
		"/token?service=pier&scope=repository:app:pull",
		"/-/login",
	}
}

// tagPaths returns one request for each kind that must be current.
func (s closedSite) tagPaths() []string {
	return []string{
		"/v2/app/manifests/latest",
		"/v2/app/tags/list",
		"/v2/app/referrers/" + s.img.Digest.String(),
		"/v2/_catalog",
		client.Prefix + client.WhoAmI.Path,
	}
}

// wantServed checks that a node answers each path with status 200.
func (s closedSite) wantServed(x *harness.Node, paths ...string) {
	s.T.Helper()

	for _, path := range paths {
		_, _, err := s.as("guest", x).Want(http.StatusOK, http.MethodGet, path, nil)
		s.Must(err)
	}
}

// wantUnproven checks that a node refuses each path, and tells the client when to retry and the operator what to do.
func (s closedSite) wantUnproven(x *harness.Node, paths ...string) {
	s.T.Helper()

	for _, path := range paths {
		body, resp, err := s.as("guest", x).Want(http.StatusServiceUnavailable, http.MethodGet, path, nil)
		s.Must(err)

		isPage := strings.HasPrefix(path, "/-/")
		if !strings.Contains(string(body), "pier cluster serve-stale") || (!isPage && resp.Header.Get("Retry-After") == "") {
			s.T.Errorf("the refusal of %s has Retry-After %q and the body %.300s, want a time and the name of the switch",
				path, resp.Header.Get("Retry-After"), body)
		}

		// Docker shows only the status line.
		isForDocker := strings.HasPrefix(path, "/v2/") || strings.HasPrefix(path, "/token")
		if isForDocker && !strings.Contains(resp.Status, "pier cluster serve-stale") {
			s.T.Errorf("the refusal of %s has the status line %q, want it to name the switch", path, resp.Status)
		}
	}
}

// awaitReadyForPushes waits until a node has reached a quorum again.
func awaitReadyForPushes(c *harness.Cluster, x *harness.Node) {
	c.T.Helper()

	c.Eventually(x.Name+" is ready for pushes", func() bool {
		_, _, err := x.Want(http.StatusOK, http.MethodGet, "/readyz?for=push", nil)
		return err == nil
	})
}

// serveStale does what `pier cluster serve-stale` does on each of the nodes.
func serveStale(c *harness.Cluster, nodes ...*harness.Node) {
	c.T.Helper()

	for _, x := range nodes {
		c.Must(client.ServeStale.Run(c.T.Context(), x.Control(), client.ServeStaleRequest{}))
	}
}

package simulation

import (
	"net/http"
	"sync"
	"time"

	"pier/api/client"
	"pier/test/kit/ociclient"
)

// propagationTime is long enough for all nodes of a healthy cluster to apply a change. Nodes check the credentials for
// a read against their own state.
const propagationTime = 300 * time.Millisecond

var guestGrant = client.Grant{Subject: "guest", Right: "pull", Pattern: "base"}

// guest models a robot whose permission to pull the base images is repeatedly granted and revoked.
type guest struct {
	credentials string
	mayPull     bool
	inDoubt     bool // a change of the permission has failed, and none has succeeded since

	purgeable image        // an image for revokeUnseenBy to purge
	session   client.Login // a session of root for revokeUnseenBy to end
}

// addAccounts turns access control on, and logs the clients in.
func (s *simulation) addAccounts() {
	s.cluster.Must(call(s, s.nodes[0], client.AddUser, client.UserRequest{Name: "root", Password: "root's password"}))
	s.guest.credentials = s.addRobot("guest", client.Grant{Right: "pull", Pattern: "brief/**"})
	s.scanner = s.addRobot("scanner", client.Grant{Right: "scan", Pattern: "**"})
	s.administrator = s.addRobot("keeper", client.Grant{Right: "admin", Pattern: "**"})
	credentials := s.addRobot("ci", client.Grant{Right: "push", Pattern: "**"})

	impatient := &http.Client{Timeout: requestTimeout, Transport: &http.Transport{DialContext: s.cluster.DialContext}}
	s.t.Cleanup(impatient.CloseIdleConnections)
	patient := &http.Client{Timeout: retryTimeout, Transport: impatient.Transport}

	s.connect = func(x *node) {
		x.registry = x.Over(impatient).As(credentials)
		x.patient = x.registry.Over(patient)
	}
	for _, x := range s.nodes {
		s.connect(x)
	}
}

// addRobot creates a robot, waits until all nodes know it, and returns its Authorization header value.
func (s *simulation) addRobot(name string, grants ...client.Grant) (credentials string) {
	request := client.RobotRequest{Name: name, Grants: grants}
	robot, err := query(s.nodes[0], client.AddRobot, request)
	s.cluster.Must(err)

	expectRecord(s, client.AddRobot, request, false)
	s.sleep(propagationTime)
	return ociclient.Basic(robot.Name, robot.Secret)
}

// toggleGrant grants or revokes the guest's permission.
func toggleGrant(s *simulation) bool {
	change := client.AddGrant
	if s.guest.mayPull {
		change = client.RevokeGrant
	}

	via := s.anyNode()
	if call(s, via, change, guestGrant) != nil {
		s.guest.inDoubt = true
		return false
	}

	s.guest.mayPull = !s.guest.mayPull
	s.guest.inDoubt = false
	s.checkRevoked(s.running()...)
	s.checkGuest(via)
	return true
}

// revokeUnseenBy takes the guest's permission away and purges an image, while a fault keeps one node from applying
// those changes. From the moment at which each call returns, that node must not serve what has been taken away.
func (s *simulation) revokeUnseenBy(x, via *node) {
	if s.guest.mayPull || s.guest.inDoubt {
		err := call(s, via, client.RevokeGrant, guestGrant)
		s.guest.inDoubt = err != nil
		s.guest.mayPull = false
		s.checkRevoked(x)
	}

	s.logOutUnseenBy(x, via)

	if !exists(s.guest.purgeable) {
		return
	}

	img := s.guest.purgeable
	s.guest.purgeable = image{}
	if call(s, via, client.Purge, client.PurgeRequest{Repository: img.Repo, Digest: img.Digest.String()}) != nil {
		return
	}
	if _, err := get(x.registry, digestPath(img)); err == nil {
		s.failf("%s served %s after its purge had returned, want a refusal", x, img.Digest)
	}
}

// logOutUnseenBy is the part of revokeUnseenBy that ends a session. Logouts begin with the finalization.
func (s *simulation) logOutUnseenBy(x, via *node) {
	token := s.guest.session.Token
	s.guest.session = client.Login{}
	if token == "" || !s.addsUp() {
		return
	}

	_, err := query(via, client.LogOut, client.LogoutRequest{Token: token})
	s.notef("logout via %s: %s", via, outcome(err))
	if err != nil {
		return
	}

	if _, err := get(x.registry.As(ociclient.Basic("root", token)), "/v2/"); err == nil {
		s.failf("%s accepted a session after its logout had returned, want a refusal", x)
	}
}

// prepareRevocations gives revokeUnseenBy something to take away, and makes sure that a node has it. The cluster must
// be healthy.
func (s *simulation) prepareRevocations(x *node) {
	mustCall(s, client.AddGrant, guestGrant)
	s.guest.mayPull = true
	s.guest.inDoubt = false

	// The image has no tag, so that the model of the tags needn't know of it.
	img := newImage(s.newName("team/purged"), "")
	img.Tag = img.Digest.String()
	s.must("push an image by digest", x.patient.Push(img))
	s.must("pull an image by digest", x.patient.PullDigests(img))
	s.guest.purgeable = img

	api := client.New(client.Options{Server: x.URL(), Dial: s.cluster.DialContext})
	s.must("log in", s.cluster.Patiently(func() (err error) {
		s.guest.session, err = api.LogIn(s.t.Context(), "root", "root's password")
		return err
	}))
}

// checkRevoked checks that no node serves the guest after its permission was revoked, whatever faults there are. It
// asks by digest, which a node serves from its own state.
func (s *simulation) checkRevoked(nodes ...*node) {
	if s.guest.mayPull || s.guest.inDoubt {
		return
	}

	path := digestPath(s.tags.definitelyTagged("base:")[0])

	var clients sync.WaitGroup
	for _, x := range nodes {
		clients.Go(func() {
			if _, err := get(x.registry.As(s.guest.credentials), path); err == nil {
				s.failf("%s served the guest after the revocation of its permission had returned, want a refusal", x)
			}
		})
	}
	clients.Wait()
}

// checkGuest checks that the given nodes enforce the guest's permission. It skips nodes that are unavailable.
func (s *simulation) checkGuest(nodes ...*node) {
	if s.guest.inDoubt {
		return
	}

	for _, x := range nodes {
		if _, err := resolve(x, "base:0"); err != nil {
			continue // This pull makes the node catch up with a new permission.
		}

		response, _, err := x.registry.As(s.guest.credentials).Do(http.MethodGet, "/v2/base/manifests/0", nil)
		if err != nil || response.StatusCode == http.StatusServiceUnavailable {
			continue
		}

		allowed := response.StatusCode == http.StatusOK
		if allowed != s.guest.mayPull {
			s.failf("the guest's pull via %s returned %s, want access allowed: %t", x, response.Status, s.guest.mayPull)
		}
	}
}

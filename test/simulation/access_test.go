package simulation

import (
	"net/http"
	"time"

	"pier/api/client"
	"pier/test/kit/ociclient"
)

// propagationTime is long enough for all nodes of a healthy cluster to apply a change. Nodes check the credentials for
// a read against their own state.
const propagationTime = 300 * time.Millisecond

// guest models a robot whose permission to pull the base images is repeatedly granted and revoked.
type guest struct {
	credentials string
	mayPull     bool
	inDoubt     bool // a change of the permission has failed, and none has succeeded since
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
	if call(s, via, change, client.Grant{Subject: "guest", Right: "pull", Pattern: "base"}) != nil {
		s.guest.inDoubt = true
		return false
	}

	s.guest.mayPull = !s.guest.mayPull
	s.guest.inDoubt = false
	s.checkGuest(via)
	return true
}

// checkGuest checks that the given nodes enforce the guest's permission. It skips nodes that aren't up to date.
func (s *simulation) checkGuest(nodes ...*node) {
	if s.guest.inDoubt {
		return
	}

	for _, x := range nodes {
		if _, err := resolve(x, "base:0"); err != nil {
			continue // a node without a quorum may use old permissions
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

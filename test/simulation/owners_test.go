package simulation

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"pier/api/client"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
)

const (
	namespace = "shop"
	ownerName = "lead"
	// ownedRepo has the tag v1, which an administrator has made immutable.
	ownedRepo = namespace + "/app"
)

// owner models the owner of the namespace.
type owner struct {
	credentials string
	robots      []teamRobot // those whose last change was acknowledged
	// dissolved lists the other namespaces whose removal was acknowledged.
	dissolved []string
}

// teamRobot is a robot that the owner has created, and that may pull from the namespace until it is removed.
type teamRobot struct {
	name, credentials string
	removed           bool
}

func (s *simulation) addOwner() {
	s.owner.credentials = s.addRobot(ownerName, client.Grant{Right: "owner", Pattern: namespace + "/**"})

	policy := client.Policy{Pattern: namespace + "/**", Immutable: []string{"v*"}}
	s.cluster.Must(call(s, s.nodes[0], client.SetPolicy, policy))
	s.cluster.Must(s.push(s.nodes[0], newImage(ownedRepo, "v1")))
}

// queryAsOwner makes an admin call with the owner's credentials.
func queryAsOwner[In, Out any](s *simulation, via *node, endpoint client.Call[In, Out], request In) (Out, error) {
	method, path := http.MethodPost, client.Prefix+endpoint.Path
	body, err := json.Marshal(request)
	s.cluster.Must(err)

	if endpoint.Read {
		parameters, err := client.Query(request)
		s.cluster.Must(err)
		method, path, body = http.MethodGet, path+"?"+parameters.Encode(), nil
	} else if endpoint.Repo != nil {
		path += "?repository=" + endpoint.Repo(request)
	}

	var response Out
	content, _, err := via.registry.As(s.owner.credentials).Want(http.StatusOK, method, path, body)
	if err != nil {
		return response, err
	}

	err = json.Unmarshal(content, &response)
	return response, err
}

// callAsOwner makes a change as the owner through a random node, and adds it to the report.
func callAsOwner[In, Out any](s *simulation, endpoint client.Call[In, Out], request In) (Out, error) {
	via := s.anyNode()
	response, err := queryAsOwner(s, via, endpoint, request)
	s.notef("%s %s as the owner via %s: %s", endpoint.Path, endpoint.Target(request), via, outcome(err))
	if err == nil {
		expectRecord(s, endpoint, request, true)
	}
	return response, err
}

// changeTeamRobots adds a robot as the owner, and may remove the oldest one.
func changeTeamRobots(s *simulation) bool {
	if s.addTeamRobot() != nil {
		return false
	}
	if s.owner.robots[0].removed || s.oneIn(2) {
		return true
	}

	robot := s.owner.robots[0]
	s.owner.robots = s.owner.robots[1:]
	if _, err := callAsOwner(s, client.RemovePrincipal, client.RemovalRequest{Name: robot.name}); err == nil {
		robot.removed = true
		s.owner.robots = append(s.owner.robots, robot)
	}
	return true
}

func (s *simulation) addTeamRobot() error {
	made, err := callAsOwner(s, client.AddRobot, client.RobotRequest{
		Name:   s.newName(namespace + "-ci"),
		Grants: []client.Grant{{Right: "pull", Pattern: namespace + "/**"}},
	})
	if err != nil {
		return err
	}

	robot := teamRobot{name: made.Name, credentials: ociclient.Basic(made.Name, made.Secret)}
	s.owner.robots = append(s.owner.robots, robot)
	return nil
}

// addAndRemoveNamespace adds a namespace with a robot, and removes that namespace again.
func addAndRemoveNamespace(s *simulation) bool {
	name := s.newName("venture")
	request := client.NamespaceRequest{Name: name, Owner: "group:founders", Quota: "1GiB"}
	if call(s, s.anyNode(), client.AddNamespace, request) != nil {
		return false
	}

	// Add a robot to the namespace. If that fails, skip the namespace's removal, because the failed request could still
	// take effect afterwards.
	grants := []client.Grant{{Right: "push", Pattern: name + "/**"}}
	robot := client.RobotRequest{Name: name + "-ci", Namespace: name, Grants: grants}
	if call(s, s.anyNode(), client.AddRobot, robot) != nil {
		return false
	}

	// Try to remove the namespace twice, because a fault may interrupt the first attempt.
	for range 2 {
		if call(s, s.anyNode(), client.RemoveNamespace, client.NameRequest{Name: name}) == nil {
			s.owner.dissolved = append(s.owner.dissolved, name)
			return true
		}
	}
	return false
}

// checkRemovedNamespaces returns an error if a node lists a robot, a grant or a policy of a removed namespace.
func (s *simulation) checkRemovedNamespaces(via *node) error {
	accounts, accountsErr := query(via, client.ListAccess, client.None{})
	policies, policiesErr := query(via, client.ListPolicies, client.None{})

	listed := fmt.Sprint(accounts, policies)
	for _, name := range s.owner.dissolved {
		if strings.Contains(listed, name+"/") || strings.Contains(listed, name+"-ci") {
			return fmt.Errorf("%s still has entries of %s", via, name)
		}
	}
	return errors.Join(accountsErr, policiesErr)
}

// tryForbiddenOwnerChanges lets the owner attempt forbidden changes. Every node must refuse them, even with an outdated
// state.
func tryForbiddenOwnerChanges(s *simulation) bool {
	wantOwnerCallRefused(s, client.AddGrant, client.Grant{Subject: "guest", Right: "pull", Pattern: "base"})
	wantOwnerCallRefused(s, client.RotateRobot, client.RotateRequest{Name: "ci"})

	// The owner may set this policy, but its longer pattern must not replace the administrator's rule.
	_, _ = callAsOwner(s, client.SetPolicy, client.Policy{Pattern: ownedRepo, Immutable: []string{"stable"}})
	wantOwnerCallRefused(s, client.DeleteImages,
		client.DeleteRequest{Repository: ownedRepo, Tags: []client.TagAt{{Tag: "v1"}}})
	wantOwnerCallRefused(s, client.DeleteRepository, client.RepositoryName{Repository: ownedRepo})
	wantOwnerCallRefused(s, client.RenameRepository,
		client.RepositoryRequest{Repository: ownedRepo, To: namespace + "/old"})
	wantOwnerCallRefused(s, client.AddGrant,
		client.Grant{Subject: "guest", Right: "owner", Pattern: namespace + "/nested/**"})

	return s.pushForbidden(newImage(ownedRepo, "v1"), "moves an immutable tag")
}

// wantOwnerCallRefused makes a call as the owner that must fail.
func wantOwnerCallRefused[In, Out any](s *simulation, endpoint client.Call[In, Out], request In) {
	via := s.anyNode()
	if _, err := queryAsOwner(s, via, endpoint, request); err == nil {
		s.failf("%s let the namespace owner call %s with %+v, want a refusal", via, endpoint.Path, request)
	}
}

// attackOtherTeams lets the owner try each kind of change outside the namespace.
func attackOtherTeams(s *simulation) bool {
	for _, pattern := range []string{"**", "team/**", namespace + "ping/**", namespace + "ping"} {
		grant := client.Grant{Right: "pull", Pattern: pattern}
		robot := client.RobotRequest{Name: s.newName(namespace + "-spy"), Grants: []client.Grant{grant}}
		wantOwnerCallRefused(s, client.AddRobot, robot)

		grant.Subject = "guest"
		wantOwnerCallRefused(s, client.AddGrant, grant)
		wantOwnerCallRefused(s, client.SetPolicy, client.Policy{Pattern: pattern, KeepLast: 1})
		wantOwnerCallRefused(s, client.SetPolicy, client.Policy{Pattern: pattern, Namespace: namespace, KeepLast: 1})
	}

	wantOwnerCallRefused(s, client.RevokeGrant, client.Grant{Subject: "ci", Right: "push", Pattern: "**"})
	wantOwnerCallRefused(s, client.RemovePrincipal, client.RemovalRequest{Name: "guest"})
	wantOwnerCallRefused(s, client.ChangePrincipal, client.PrincipalChange{Name: "guest", Disabled: new(true)})
	wantOwnerCallRefused(s, client.RemovePolicy, client.PolicyKey{Pattern: "base"})
	wantOwnerCallRefused(s, client.SetSigner, client.Signer{Name: "vendor", Keys: []string{s.hub.key.Public()}})
	wantOwnerCallRefused(s, client.PauseWebhook, client.WebhookName{Name: webhookName})
	wantOwnerCallRefused(s, client.RemoveWebhook, client.WebhookName{Name: webhookName})
	wantOwnerCallRefused(s, client.CreateInvite, client.InviteRequest{})
	wantOwnerCallRefused(s, client.Collect, client.CollectRequest{})

	own := s.mustPush(newImage(s.newName(namespace+"/tool"), "latest"))
	foreign := s.mustPush(s.nextImage())
	wantOwnerCallRefused(s, client.DeleteRepository, client.RepositoryName{Repository: foreign.Repo})
	wantOwnerCallRefused(s, client.Purge, client.PurgeRequest{Repository: foreign.Repo, Digest: foreign.Digest.String()})
	wantOwnerCallRefused(s, client.RenameRepository, client.RepositoryRequest{Repository: own.Repo, To: "team/planted"})
	wantOwnerCallRefused(s, client.RenameRepository,
		client.RepositoryRequest{Repository: foreign.Repo, To: namespace + "/loot"})

	// The owner's larger quota must not replace the administrator's.
	limited := s.newName(namespace + "/limited")
	mustCall(s, client.SetPolicy, client.Policy{Pattern: limited + "/**", Quota: quota})
	_, _ = callAsOwner(s, client.SetPolicy, client.Policy{Pattern: limited + "/app", Quota: 10 * quota})
	s.pushForbidden(harness.NewImage(limited+"/app", "large", 2*quota), "exceeds the administrator's quota")

	return tryForbiddenOwnerChanges(s)
}

// checkOwner checks that the owner can work in a healthy cluster, and that all nodes confine the owner's robots.
func (s *simulation) checkOwner() {
	s.require(retryTimeout, "the owner can't add a robot in a healthy cluster", s.addTeamRobot)

	for _, x := range s.nodes {
		s.require(retryTimeout, "a removed namespace isn't gone", func() error { return s.checkRemovedNamespaces(x) })
	}

	for _, robot := range s.owner.robots {
		// Check a removed robot on only one node, because refusing an unknown account takes as much CPU time as checking a
		// password.
		nodes := s.nodes
		if robot.removed {
			nodes = []*node{s.anyNode()}
		}

		for _, x := range nodes {
			s.require(retryTimeout, "a robot of the namespace has the wrong permissions", func() error {
				return robot.checkPermissions(x)
			})
		}
	}
}

func (r teamRobot) checkPermissions(via *node) error {
	for repo, want := range map[string]bool{ownedRepo: !r.removed, "base": false} {
		response, _, err := via.registry.As(r.credentials).Do(http.MethodGet, "/v2/"+repo+"/tags/list", nil)
		if err != nil {
			return err
		}
		if allowed := response.StatusCode == http.StatusOK; allowed != want {
			return fmt.Errorf("%s responds to %s with %s for %s, want access: %t", via, r.name, response.Status, repo, want)
		}
	}
	return nil
}

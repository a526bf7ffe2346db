package provision

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/cluster"
	"pier/cluster/health"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/internal/wait"
)

// readyTimeout is how long Run waits for a started node to become a member of its cluster.
const readyTimeout = time.Minute

// Options says how to set up a machine.
type Options struct {
	// File is the absolute path of the configuration file.
	File string
	// Settings holds the settings that the user has given. They override those in File and those of the cluster.
	Settings config.Values
	// Invite is the token of the cluster to join. If it is empty, the node forms a new cluster.
	Invite string
	// Nodes is the intended size of a new cluster. Run creates an invite for each node that is still missing.
	Nodes int
	// Admin is the name of the first user. Password is called at most once, and only if that user has to be added.
	Admin    string
	Password func() (string, error)
	// Service describes how the node runs on this machine.
	Service Service
	// NoStart leaves it to the user to start the node.
	NoStart bool
	// Progress receives a line for each step.
	Progress io.Writer
}

// Result describes the node that Run has set up. It is the JSON output of `pier init`.
type Result struct {
	Config     string `json:"config"`
	Name       string `json:"name"`
	URL        string `json:"url"`
	Cluster    string `json:"cluster"` // the address at which other nodes reach this one
	SecretFile string `json:"secret_file"`

	// StartCommand is set if the user has to start or restart the node. The remaining fields are then empty.
	StartCommand string `json:"start_command,omitempty"`

	ClusterID     string          `json:"cluster_id,omitempty"`
	Nodes         int             `json:"nodes,omitempty"`
	Admin         string          `json:"admin,omitempty"` // set only if this run has added the user
	CAFingerprint string          `json:"ca_fingerprint,omitempty"`
	Invites       []client.Invite `json:"invites,omitempty"`

	// CertificateProblem says why clients will refuse the node's certificate. It is empty if no reason is known.
	CertificateProblem string `json:"certificate_problem,omitempty"`
}

// Run sets up this machine as a node, or continues an earlier attempt. It never deletes a node's data. The error
// matches ErrSettings if the settings are invalid.
func Run(ctx context.Context, opts Options) (Result, error) {
	p, err := newPlan(ctx, opts)
	if err != nil {
		return Result{}, err
	}

	starts := p.Service.Systemctl != nil && !p.NoStart
	if starts && p.foundsCluster() {
		if err := p.readPassword(); err != nil {
			return Result{}, err
		}
	}
	if err := ctx.Err(); err != nil {
		return Result{}, err
	}

	if err := p.apply(ctx); err != nil {
		return Result{}, err
	}

	result := p.describe()
	p.report("other nodes reach %s at %s (TCP and UDP)", result.Name, result.Cluster)

	needsRestart := p.isRunning && p.writesFile
	if starts {
		if err := p.Service.start(ctx, needsRestart); err != nil {
			return Result{}, err
		}
		p.report("the service pier is running, and starts at boot")
	} else if needsRestart || !p.isRunning {
		if needsRestart {
			p.report("the running node still has its old settings; stop it first")
		}
		result.StartCommand = p.Service.startCommand(p.File)
		return result, nil
	}

	err = p.finish(ctx, &result)
	return result, err
}

func (p *plan) report(format string, args ...any) { fmt.Fprintf(p.Progress, format+"\n", args...) }

// describe returns the part of the result that follows from the settings.
func (p *plan) describe() Result {
	host, _, _ := net.SplitHostPort(p.clusterAddress())
	listenHost, port, _ := net.SplitHostPort(p.cfg.Listen)
	if names := p.cfg.Access.Hostnames; len(names) > 0 {
		host = names[0]
	} else if !isWildcard(listenHost) {
		host = listenHost
	} else if p.cfg.VirtualIP != "" {
		host = p.cfg.VirtualIP
	}

	scheme := "http://"
	if p.cfg.Access.Secure() {
		scheme = "https://"
	}

	return Result{
		Config:     p.File,
		Name:       p.cfg.Name,
		URL:        cmp.Or(p.cfg.Access.PublicURL, scheme+net.JoinHostPort(host, port)),
		Cluster:    p.clusterAddress(),
		SecretFile: p.cfg.SecretFile(),
	}
}

// client returns a client for the node's control socket, whose path is known only after the node has started.
func (p *plan) client() *client.Client {
	return client.New(client.Options{Socket: datadir.Socket(p.cfg.DataDir)})
}

// finish performs the steps that need a running node, and completes the result.
func (p *plan) finish(ctx context.Context, result *Result) error {
	status, err := p.waitReady(ctx)
	if err != nil {
		return err
	}
	result.ClusterID = status.ClusterID
	result.Nodes = p.countNodes(status)

	// Behind a proxy, clients see the certificate of the proxy instead.
	if p.cfg.Access.TLS == "auto" && p.cfg.Access.PublicURL == "" {
		ca, err := client.GetCA.Do(ctx, p.client(), client.None{})
		if err != nil {
			return fmt.Errorf("get the CA certificate: %w", err)
		}
		result.CAFingerprint = ca.Fingerprint
	}

	result.CertificateProblem, err = p.certificateProblem(ctx)
	if err != nil {
		return fmt.Errorf("check the certificate: %w; run `pier init` again to continue", err)
	}

	if p.Invite != "" {
		return nil
	}

	result.Admin, err = p.addAdmin(ctx)
	if err != nil {
		return fmt.Errorf("add the administrator: %w; run `pier init` again to continue", err)
	}

	for range p.Nodes - result.Nodes {
		invite, err := client.CreateInvite.Do(ctx, p.client(), client.InviteRequest{})
		if err != nil {
			return fmt.Errorf("create an invite: %w; run `pier init` again to continue", err)
		}
		result.Invites = append(result.Invites, invite)
	}

	return nil
}

// certificateProblem returns what the doctor finds wrong with a certificate from ACME or from a file, or "".
func (p *plan) certificateProblem(ctx context.Context) (string, error) {
	if !p.cfg.Access.Secure() || p.cfg.Access.TLS == "auto" {
		return "", nil
	}

	findings, err := client.Diagnose.Do(ctx, p.client(), client.None{})
	if err != nil {
		return "", err
	}

	for _, finding := range findings {
		isUnusable := finding.Check == client.CertificateCheck && finding.Level == client.LevelProblem
		lacksName := finding.Check == client.HostnamesCheck && finding.Level != client.LevelOK
		if finding.Node == p.cfg.Name && (isUnusable || lacksName) {
			return finding.Message, nil
		}
	}

	return "", nil
}

// countNodes returns the size of the cluster without this machine's predecessor, if there is one. It warns of another
// node with the same name, because the cluster replaces a dead node by itself only if the address is the same.
func (p *plan) countNodes(status client.Status) int {
	count := 1
	for _, node := range status.Nodes {
		if node.Cluster == p.clusterAddress() || health.IsPlaceholder(node.Cluster) {
			continue
		}

		count++
		if node.Name == p.cfg.Name {
			p.report("warning: the node at %s is also named %s; if this machine replaces it, run "+
				"`pier cluster remove %s`; otherwise run `pier init --name NAME`", node.Cluster, node.Name, node.ID)
		}
	}

	return count
}

// waitReady waits until the node is a member of a cluster that has a quorum, and returns the cluster's status. It
// doesn't wait until pushes work, since they may need nodes that haven't joined yet.
func (p *plan) waitReady(ctx context.Context) (client.Status, error) {
	limited, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()

	var status client.Status
	reason := errors.New("it doesn't respond")
	err := wait.Retry(limited, 200*time.Millisecond, func() bool {
		var err error
		status, err = p.memberStatus(limited)
		if err != nil && limited.Err() == nil {
			reason = err
		}
		return err == nil
	})
	if err != nil {
		return status, fmt.Errorf("the node isn't ready yet, and keeps trying: %w\n"+
			"The other nodes must reach it at %s over TCP and UDP. Check the firewall and the node's log "+
			"(`journalctl -u pier`), and run this command again. If the address is wrong, add "+
			"--cluster-advertise HOST:PORT", reason, p.clusterAddress())
	}

	return status, nil
}

// memberStatus returns the cluster's status, or the reason why the node isn't a working member yet.
func (p *plan) memberStatus(ctx context.Context) (client.Status, error) {
	node := p.client()
	if err := node.Health(ctx, false); err != nil {
		return client.Status{}, err
	}

	status, err := client.GetStatus.Do(ctx, node, client.None{})
	if err != nil {
		return status, err
	}
	if !status.Quorum || status.ClusterID == "" {
		return status, cluster.ErrNoQuorum
	}

	hasOwnAddress := func(n client.NodeStatus) bool { return n.Cluster == p.clusterAddress() }
	if !slices.ContainsFunc(status.Nodes, hasOwnAddress) {
		return status, errors.New("the cluster doesn't list this node's address")
	}

	return status, nil
}

// readPassword asks for the administrator's password unless it has done so before, and validates the credentials.
func (p *plan) readPassword() error {
	if p.password != "" {
		return nil
	}
	if err := auth.CheckName(p.Admin); err != nil {
		return fmt.Errorf("--admin-user: %w", err)
	}

	password, err := p.Password()
	if err != nil {
		return err
	}
	if _, err := new(auth.Hasher).Hash(password); err != nil {
		return err
	}

	p.password = password
	return nil
}

// addAdmin adds the first user, and returns its name. It returns "" if the registry already has a user.
func (p *plan) addAdmin(ctx context.Context) (string, error) {
	access, err := client.ListAccess.Do(ctx, p.client(), client.None{})
	if err != nil {
		return "", err
	}

	hasUser := slices.ContainsFunc(access.Principals, func(a client.Principal) bool { return a.Kind == "user" })
	if hasUser || p.cfg.Access.AdminUser != "" {
		return "", nil
	}

	if err := p.readPassword(); err != nil {
		return "", err
	}

	added, err := client.AddUser.Do(ctx, p.client(), client.UserRequest{Name: p.Admin, Password: p.password})
	if err != nil {
		return "", err
	}
	if !added.First {
		p.report("added the user %s without permissions, because the registry has had users before", p.Admin)
		return "", nil
	}

	p.report("added the administrator %s", p.Admin)
	if added.Warning != "" {
		p.report("warning: %s", added.Warning)
	}

	return p.Admin, nil
}

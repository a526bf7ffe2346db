package provision

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"

	"pier/cluster"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
)

// ErrSettings means that the settings are invalid, and that nothing was changed.
var ErrSettings = errors.New("invalid settings")

// plan holds what Run has found on the machine, and the settings that the node will have.
type plan struct {
	Options

	existing  configFile
	hasNode   bool // whether the data directory already belongs to a node
	isRunning bool // whether that node is running

	values     config.Values
	cfg        config.Config // the parsed form of values
	writesFile bool
	keepalived keepalivedPlan
	password   string
}

// newPlan decides on the settings, and checks everything that can be checked without changing the machine or consuming
// the invite.
func newPlan(ctx context.Context, opts Options) (*plan, error) {
	p := &plan{Options: opts}
	if err := p.inspect(); err != nil {
		return nil, err
	}
	if err := p.checkExisting(); err != nil {
		return nil, err
	}

	// A node that has been set up changes only in the settings that the user names.
	if !p.hasNode || p.existing.isBlank() {
		if err := p.completeSettings(ctx); err != nil {
			return nil, err
		}
	}
	if err := p.validate(); err != nil {
		return nil, fmt.Errorf("%w:\n%w", ErrSettings, err)
	}

	var err error
	p.writesFile, err = p.existing.needsUpdate(p.values)
	if err != nil {
		return nil, err
	}

	if err := p.Service.checkDirectories(p.cfg); err != nil {
		return nil, err
	}
	if err := p.checkAccess(ctx); err != nil {
		return nil, err
	}
	if err := p.checkPorts(); err != nil {
		return nil, err
	}

	p.keepalived, err = p.planKeepalived()
	if err != nil {
		return nil, err
	}

	return p, nil
}

func (p *plan) foundsCluster() bool { return !p.hasNode && p.Invite == "" }

func (p *plan) clusterAddress() string { return clusterAddress(p.cfg) }

// clusterAddress returns the address that a node with the given settings advertises.
func clusterAddress(cfg config.Config) string {
	return cmp.Or(cfg.ClusterAdvertise, cluster.Reachable(cfg.ClusterListen, ""))
}

// inspect reads the configuration file, adds the user's settings, and looks for a node in the data directory.
func (p *plan) inspect() error {
	var err error
	p.existing, err = readConfigFile(p.File)
	if err != nil {
		return err
	}

	given, err := withAbsolutePaths(p.Settings)
	if err != nil {
		return err
	}

	p.values = config.Values{"data-dir": DataDir}
	maps.Copy(p.values, p.existing.values)
	maps.Copy(p.values, given)

	dir := p.values["data-dir"]
	if _, err := os.ReadDir(dir); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	p.hasNode = datadir.HasNode(dir)

	if conn, err := net.Dial("unix", datadir.Socket(dir)); err == nil {
		p.isRunning = true
		_ = conn.Close()
	}

	return nil
}

// checkExisting returns an error if the command would abandon or disturb a node that this machine has, or once had.
func (p *plan) checkExisting() error {
	dir := p.values["data-dir"]
	formerDir := cmp.Or(p.existing.values["data-dir"], dir)
	former, _ := p.existing.values.Config()

	switch {
	case filepath.Clean(formerDir) != filepath.Clean(dir) && datadir.HasNode(formerDir):
		return fmt.Errorf("%s belongs to the node in %s; to use %s, stop the node and move its data there first",
			p.File, formerDir, dir)
	case p.foundsCluster() && former.RequireInit:
		return fmt.Errorf("this machine was set up before, but %s has no node's data; %s; "+
			"to create a new, empty registry, delete %s first", dir, datadir.LostData, p.File)
	case cluster.HasLeft(dir):
		return cluster.ErrLeft
	}

	if p.hasNode && p.Invite != "" {
		if err := p.checkSameCluster(dir, clusterAddress(former)); err != nil {
			return err
		}
	}

	if p.isRunning && p.existing.isBlank() {
		return fmt.Errorf("a node is already running in %s; to give it new settings and keep its images, "+
			"stop it (`systemctl stop pier`) and run this command again", dir)
	}

	return nil
}

// checkSameCluster returns an error unless the node in dir has already redeemed an invite of the inviting cluster.
func (p *plan) checkSameCluster(dir, address string) error {
	joined, err := cluster.HasJoined(cluster.JoinConfig{DataDir: dir, Token: p.Invite, Advertise: address})
	if errors.Is(err, cluster.ErrOwnInvite) {
		return errors.New("this node has created the invite; run the command on the new machine")
	}
	if err != nil {
		return err
	}

	if !joined {
		return fmt.Errorf("%s holds a node of another registry, a recovered node, a restored backup, "+
			"or a node that has missed a change of the cluster's secret or addresses; "+
			"if you don't need its data, stop the node (`systemctl stop pier`), "+
			"empty that directory, delete %s, and run this command again", dir, p.File)
	}

	return nil
}

// apply writes the configuration files, and prepares the data directory for the node's first start.
func (p *plan) apply(ctx context.Context) error {
	if p.hasNode {
		p.report("keeping the node in %s", p.cfg.DataDir)

		// keepalived comes first, so that the node's file still names a former address if removing that address fails.
		if err := p.applyKeepalived(ctx); err != nil {
			return err
		}
		return p.writeFile()
	}

	if err := p.Service.createDirectories(p.cfg); err != nil {
		return err
	}

	unlock, err := datadir.Open(p.cfg.DataDir, p.cfg.BlobDir, p.cfg.FilesInDataDir()...)
	if err != nil {
		return err
	}

	err = p.createNode(ctx)
	if err := errors.Join(err, unlock()); err != nil {
		return err
	}

	return p.applyKeepalived(ctx)
}

// createNode implements apply for a new node. The data directory must be locked.
func (p *plan) createNode(ctx context.Context) error {
	// The plan may be minutes old if the user was slow to type the password.
	if datadir.HasNode(p.cfg.DataDir) {
		return fmt.Errorf("a node has appeared in %s in the meantime; run this command again", p.cfg.DataDir)
	}

	// The first node's file comes last, because a file without a node is the sign of a lost disk.
	if p.foundsCluster() {
		if err := cluster.Found(p.cfg.DataDir); err != nil {
			return err
		}
		return p.writeFile()
	}

	if err := p.writeFile(); err != nil {
		return err
	}

	join := cluster.JoinConfig{DataDir: p.cfg.DataDir, Token: p.Invite, Advertise: p.clusterAddress()}
	if _, err := cluster.Join(ctx, join); err != nil {
		return err
	}

	p.report("the cluster has accepted the invite")
	return nil
}

func (p *plan) writeFile() error {
	if !p.writesFile {
		p.report("keeping %s", p.File)
		return nil
	}

	if err := p.existing.replace(p.values); err != nil {
		return fmt.Errorf("write %s: %w", p.File, err)
	}

	p.report("wrote %s", p.File)
	return nil
}

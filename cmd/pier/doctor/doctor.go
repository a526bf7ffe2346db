package doctor

import (
	"context"
	"slices"
	"time"

	"pier/api/audit"
	"pier/api/certs"
	"pier/api/client"
	"pier/blobsync"
	"pier/cluster"
	"pier/cmd/pier/config"
	"pier/fsm"
	"pier/internal/disk"
	"pier/internal/limits"
)

// Doctor checks a running node. Its fields are the node's settings and parts, and must all be set.
type Doctor struct {
	Config    config.Config
	Cluster   *cluster.Cluster
	State     *fsm.State
	Space     *disk.Space
	Blobs     *blobsync.Sync
	Certs     *certs.Set
	Audit     *audit.Log
	Resources limits.Resources
	Now       func() time.Time
}

// Examine returns the findings of all checks that apply to this node. On a removed node, only its removal matters.
func (d *Doctor) Examine(ctx context.Context) []client.Finding {
	if d.Cluster.MembershipError() != nil {
		return []client.Finding{d.checkMembership()}
	}
	out := []client.Finding{
		d.checkMembership(), d.checkStrangers(ctx), d.checkExposure(), d.checkCertificate(), d.checkHostnames(),
		d.checkClientCAs(), d.checkSecret(), d.checkLimits(), d.checkVoters(), d.checkNames(ctx),
		d.checkRotation(), d.checkDataDir(), d.checkDisk(), d.checkBlobs(), d.checkAudit(), d.checkGossip(ctx),
	}
	return slices.DeleteFunc(out, func(f client.Finding) bool { return f.Check == "" }) // checks that don't apply
}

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
	Config       config.Config
	Cluster      *cluster.Cluster
	State        *fsm.State
	Blobs        *blobsync.Sync
	Certs        *certs.Set
	Audit        *audit.Log
	Resources    limits.Resources
	LostLogLines func() int64
	Now          func() time.Time
	// DataSpace and BlobSpace are the same unless the blobs have their own file system.
	DataSpace, BlobSpace *disk.Space
}

// Examine returns the findings of all checks that apply to this node. On a removed node, only its removal matters.
func (d *Doctor) Examine(ctx context.Context) []client.Finding {
	if d.Cluster.MembershipError() != nil {
		return []client.Finding{d.checkMembership()}
	}
	out := []client.Finding{
		d.checkMembership(), d.checkStrangers(ctx), d.checkExposure(), d.checkCertificate(), d.checkHostnames(),
		d.checkClientCAs(), d.checkSecret(), d.checkLimits(), d.checkLog(), d.checkVoters(), d.checkNames(ctx),
		d.checkRotation(), checkMode("data-directory", d.Config.DataDir), checkMode("blob-directory", d.Config.BlobDir),
		d.checkWrites(ctx), d.checkDisk(), d.checkDataDisk(), d.checkBlobs(), d.checkAudit(), d.checkGossip(ctx),
		d.checkCapacity(),
	}
	out = append(out, d.checkFlags()...)

	return slices.DeleteFunc(out, func(f client.Finding) bool { return f.Check == "" }) // checks that don't apply
}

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

// Doctor checks a running node. Its exported fields are the node's settings and components, and must all be set.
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
	// DataSpace and BlobSpace measure the disks of the data directory and the blob directory. They are the same
	// pointer unless the blobs are on a separate file system.
	DataSpace, BlobSpace *disk.Space
	// KeepalivedSilence returns for how long keepalived hasn't checked the node.
	KeepalivedSilence func() time.Duration
	// NextConfig returns the settings of the next start, with an error if that start would refuse them.
	NextConfig func(context.Context) (config.Config, error)

	unused limits.Costly[fsm.UnusedSpace]
}

// Examine runs all checks that apply to this node and returns their findings, including those that found nothing wrong.
// If the node has been removed from its cluster, Examine reports only the removal.
func (d *Doctor) Examine(ctx context.Context) []client.Finding {
	if d.Cluster.MembershipError() != nil {
		return []client.Finding{d.checkMembership()}
	}

	findings := []client.Finding{
		d.checkMembership(),
		d.checkSplitBrain(ctx),
		d.checkExposure(),
		d.checkCertificate(),
		d.checkHostnames(),
		d.checkClientCAs(),
		d.checkLimits(),
		d.checkLog(),
		d.checkVoters(),
		d.checkDNS(ctx),
		d.checkRotation(),
		checkMode(client.DataDirectoryCheck, d.Config.DataDir),
		checkMode(client.BlobDirectoryCheck, d.Config.BlobDir),
		d.checkWrites(ctx),
		d.checkDisk(),
		d.checkDataDisk(),
		d.checkStateVerified(),
		d.checkReads(),
		d.checkBlobs(),
		d.checkAudit(),
		d.checkGossip(ctx),
		d.checkCapacity(),
		d.checkKeepalived(),
	}
	findings = append(findings, d.checkFlags()...)
	findings = append(findings, d.checkNextStart(ctx)...)

	// A check that doesn't apply, or has nothing to report, returns the zero Finding.
	return slices.DeleteFunc(findings, func(f client.Finding) bool { return f.Check == "" })
}

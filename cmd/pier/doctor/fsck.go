package doctor

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/dustin/go-humanize/english"
	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/blobsync/store"
	"pier/cluster"
	"pier/cmd/pier/datadir"
	"pier/fsm"
)

// Progress is a callback that is told what Fsck is doing, and how much of that step is done.
type Progress func(done, total int64, step string)

// Fsck verifies the identity, Raft log, state and blobs in the data directory of a stopped node. It moves corrupt blobs
// to the quarantine folder, so that the node replaces them when it starts.
//
// Damage is reported as findings. Fsck returns an error if datadir.LockStopped fails, if the blobs can't be read,
// or if ctx is canceled.
func Fsck(ctx context.Context, dir string, progress Progress) (_ []client.Finding, err error) {
	unlock, err := datadir.LockStopped(dir)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, unlock()) }()

	findings := checkClusterFiles(dir)

	path := filepath.Join(dir, datadir.StateFile)
	if err := datadir.CheckStateExists(dir); err != nil {
		return append(findings, client.Problem(client.StateCheck, err.Error(), datadir.LostState)), nil
	}

	state, err := fsm.Open(fsm.Config{Path: path})
	if err != nil {
		return append(findings, client.Problem(client.StateCheck, err.Error(), datadir.LostState)), nil
	}
	defer func() { _ = state.Close() }()

	err = state.CheckContext(ctx, func(done, total int64) { progress(done, total, "checking the state") })
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if err != nil {
		return append(findings, client.Problem(client.StateCheck, err.Error(), inconsistentStateRemedy(err))), nil
	}
	findings = append(findings, client.Fine(client.StateCheck, "all records agree"))

	layerFindings, err := checkLayers(ctx, dir, state.State, progress)
	return append(findings, layerFindings...), err
}

// inconsistentStateRemedy returns the advice for an error from fsm.State.Check. It doesn't suggest
// `pier cluster recover`, which would keep the inconsistent state and delete the Raft log.
func inconsistentStateRemedy(err error) string {
	if _, damaged := errors.AsType[*fsm.DamagedManifestError](err); damaged {
		return "start the node; if no other node has the manifest, push the image again"
	}

	return "restore a backup, or, in a cluster, " + cluster.RejoinAdvice
}

// Left returns a finding if the data directory belongs to a node that has left its cluster, and nil otherwise. Such a
// node refuses to start, so `pier doctor` can't ask it through the control socket.
func Left(dir string) []client.Finding {
	if !cluster.HasLeft(dir) {
		return nil
	}

	return []client.Finding{client.Problem(client.MembershipCheck,
		"the node has left its cluster, was removed, or found another cluster after a recovery", cluster.RejoinAdvice)}
}

// checkClusterFiles checks the node's identity, its cluster secret and its Raft log.
func checkClusterFiles(dir string) []client.Finding {
	const (
		check       = client.ClusterCheck
		startVoters = "start the node and all other voters; it votes again when they have answered"
	)

	files := cluster.CheckFiles(dir)
	findings := Left(dir)

	if files.Identity != nil {
		findings = append(findings, client.Problem(check, files.Identity.Error(), cluster.RepairAdvice))
	}

	if files.Log != nil {
		findings = append(findings, client.Problem(check, files.Log.Error(), datadir.LostState))
	}

	if files.Secret != nil {
		findings = append(findings, client.Problem(check,
			files.Secret.Error(),
			"copy the file from another node; "+
				"if this is the only node, delete the file and the node generates a new secret"))
	}

	if files.JournalDamage != nil {
		findings = append(findings, client.Problem(check,
			files.JournalDamage.Error(),
			client.Textf("%s; a single-node cluster continues with the data in its state file", startVoters)))
	}

	if files.Torn {
		findings = append(findings, client.Warning(check,
			"the last record of the Raft log is torn, as after a power cut",
			"start the node; it drops the record"))
	}

	if files.Outdated != "" {
		findings = append(findings, client.Warning(check,
			client.Textf("the node does not vote: %s", files.Outdated),
			startVoters))
	}

	if len(findings) == 0 {
		findings = append(findings, client.Fine(check, "the identity and the log are intact"))
	}

	return findings
}

// checkLayers verifies the digest of every blob on the node's disk, and counts the cluster's blobs that aren't there.
func checkLayers(ctx context.Context, dir string, state *fsm.State, progress Progress) ([]client.Finding, error) {
	const check = client.LayersCheck

	blobDir, err := datadir.ClaimBlobDir(dir, datadir.BlobDir(dir))
	if err != nil {
		remedy := "fix the blob directory, then run the check again"
		return []client.Finding{client.Problem(check, err.Error(), remedy)}, nil
	}

	blobs, err := store.Open(store.Config{Dir: blobDir})
	if err != nil {
		return nil, err
	}

	missing, err := countMissing(ctx, state, blobs, progress)
	if err != nil {
		return nil, err
	}

	var findings []client.Finding
	if missing > 0 {
		findings = append(findings, client.Warning(check,
			client.Textf("%s not on this disk", english.Plural(missing, "layer", "")),
			"start the node; it fetches the layers that it should store"))
	}

	var done int64
	total, _ := blobs.Count()

	err = blobs.Walk(ctx, func(d digest.Digest, _ int64) error {
		progress(done, total, "verifying the layers")
		done++

		err := blobs.Scrub(d)
		if _, damaged := errors.AsType[*store.DamagedError](err); !damaged {
			return err
		}

		remedy := "start the node; it fetches the layer from another node"
		findings = append(findings, client.Problem(check, err.Error(), remedy))
		return nil
	})
	if err != nil {
		return nil, err
	}

	if len(findings) == 0 {
		count, _ := blobs.Count()
		message := fmt.Sprintf("%s read, none damaged", english.Plural(int(count), "layer", ""))
		if bucket, _ := state.Bucket(); bucket.Mode != "" {
			message += "; the layers in the bucket weren't checked"
		}
		findings = append(findings, client.Fine(check, message))
	}

	return findings, nil
}

// countMissing returns how many of the blobs that the state lists are neither in the store nor in the bucket.
func countMissing(ctx context.Context, state *fsm.State, blobs *store.Store, progress Progress) (int, error) {
	counts, err := state.Counts()
	if err != nil {
		return 0, err
	}

	var done int64
	missing := 0
	for blob, err := range state.BlobsOutsideBucket("") {
		if err != nil {
			return 0, err
		}
		if err := ctx.Err(); err != nil {
			return 0, err
		}

		progress(done, int64(counts.Blobs), "looking for missing layers")
		done++

		if _, err := blobs.Stat(blob.Digest); err != nil {
			missing++
		}
	}

	return missing, nil
}

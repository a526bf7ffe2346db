package doctor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/dustin/go-humanize/english"
	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/blobsync/store"
	"pier/cluster"
	"pier/cmd/pier/datadir"
	"pier/fsm"
)

// Fsck reads all files of a stopped node, and returns what is wrong with them. Damaged layers go to quarantine, so the
// node replaces them when it starts. Fsck returns the errors of datadir.LockStopped.
func Fsck(ctx context.Context, dir string) (out []client.Finding, err error) {
	unlock, err := datadir.LockStopped(dir)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, unlock()) }()
	out = checkClusterFiles(dir)
	path := filepath.Join(dir, datadir.StateFile)
	if _, err := os.Stat(path); err != nil { // Open would create an empty state
		return append(out, client.Problem("state", err.Error(),
			"start the node; it applies its whole Raft log again, or says what to do")), nil
	}
	state, err := fsm.Open(fsm.Config{Path: path})
	if err != nil {
		return append(out, client.Problem("state", err.Error(), datadir.LostState)), nil
	}
	defer func() { _ = state.Close() }()
	if err := state.Check(); err != nil {
		// `pier cluster recover` would keep the fault, and delete the log.
		remedy := "restore a backup, or, in a cluster, " + cluster.StartAnew
		if _, damaged := errors.AsType[*fsm.DamagedManifestError](err); damaged {
			remedy = "start the node; if no other node has the manifest, push the image again"
		}
		return append(out, client.Problem("state", err.Error(), remedy)), nil
	}
	layers, err := checkLayers(ctx, dir, state)
	return append(append(out, client.Fine("state", "all records agree")), layers...), err
}

// Left returns a finding if the node of a data directory has left its cluster. Such a node has no socket to ask.
func Left(dir string) []client.Finding {
	if !cluster.HasLeft(dir) {
		return nil
	}
	return []client.Finding{client.Problem("membership",
		"the node has left its cluster, was removed, or found another cluster after a recovery", cluster.StartAnew)}
}

func checkClusterFiles(dir string) (out []client.Finding) {
	const check, start = "cluster", "start the node and all other voters; it votes again when they have answered"
	files := cluster.CheckFiles(dir)
	out = Left(dir)
	for _, err := range files.Faults {
		out = append(out, client.Problem(check, err.Error(), cluster.Repair))
	}
	if files.Secret != nil {
		out = append(out, client.Problem(check, files.Secret.Error(),
			"copy the file from another node; on the only node, delete it, and the node makes a new secret"))
	}
	if files.JournalDamage != nil {
		out = append(out, client.Problem(check,
			files.JournalDamage.Error(),
			client.Textf("%s; a single node keeps what is in its state", start)))
	}
	if files.Torn {
		out = append(out, client.Warning(check, "the last record of the Raft log is torn, as after a power cut",
			"start the node; it drops the record"))
	}
	if files.Outdated != "" {
		out = append(out, client.Warning(check, client.Textf("the node does not vote: %s", files.Outdated), start))
	}
	if out == nil {
		out = append(out, client.Fine(check, "the identity and the log are intact"))
	}
	return out
}

func checkLayers(ctx context.Context, dir string, state *fsm.State) ([]client.Finding, error) {
	const check = "layers"
	blobDir, err := datadir.ClaimBlobDir(dir, datadir.BlobDir(dir))
	if err != nil {
		return []client.Finding{client.Problem(check, err.Error(), "then check again")}, nil
	}
	files, err := store.Open(store.Config{Dir: blobDir})
	if err != nil {
		return nil, err
	}
	var out []client.Finding
	missing := 0
	for b, err := range state.AllBlobs() {
		if err != nil {
			return nil, err
		}
		if _, err := files.Stat(b.Digest); err != nil {
			missing++
		}
	}
	if missing > 0 {
		out = append(out, client.Warning(check,
			client.Textf("%s not on this disk", english.Plural(missing, "layer", "")),
			"start the node; it copies those that it should hold"))
	}
	err = files.Walk(ctx, func(d digest.Digest, _ int64) error {
		err := files.Scrub(d)
		if damaged := new(store.DamagedError); errors.As(err, &damaged) {
			out = append(out, client.Problem(check, err.Error(), "start the node; it copies the layer from another one"))
			err = nil
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if out == nil {
		blobs, _ := files.Count()
		out = append(out, client.Fine(check, fmt.Sprintf("%s read, none damaged", english.Plural(int(blobs), "layer", ""))))
	}
	return out, nil
}

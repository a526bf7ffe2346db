package doctor

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/blobsync/store"
	"pier/fsm"
	"pier/internal/disk"
	"pier/internal/shell"
	"pier/internal/units"
)

const (
	// maxReplicationLag is how long this node may take to replicate a blob before the delay is reported as a problem.
	maxReplicationLag = time.Minute
	// maxLostLayers limits how many lost layers are traced back to their images.
	maxLostLayers = 100
)

// checkMode checks that a directory is neither world-readable nor world-writable. It skips the check if path is empty.
func checkMode(check client.CheckName, path string) client.Finding {
	if path == "" {
		return client.Finding{}
	}

	mode, err := modeOf(path)
	switch {
	case err != nil:
		return client.Problem(check,
			client.Textf("can't read the directory: %s", err),
			"make it readable for the user that runs pier")
	case mode&0o002 != 0:
		return client.Problem(check,
			client.Textf("every user of this machine can change %s (mode %04o)", path, mode),
			client.Textf("chmod o= %s", shell.Quote(path)))
	case mode&0o005 != 0:
		return client.Warning(check,
			client.Textf("every user of this machine can read the images in %s (mode %04o)", path, mode),
			client.Textf("chmod o= %s", shell.Quote(path)))
	}

	return client.Fine(check, "the directory is not world-readable or world-writable")
}

func modeOf(path string) (fs.FileMode, error) {
	info, err := os.Stat(path)
	if err != nil {
		return 0, err
	}
	return info.Mode().Perm(), nil
}

// checkWrites reports a disk on which writes fail or hang. A disk that is merely full is left to checkDisk.
func (d *Doctor) checkWrites(ctx context.Context) client.Finding {
	const check = client.WritesCheck

	err := d.Blobs.CheckDisks(ctx)
	if errors.Is(err, disk.ErrFaulty) || errors.Is(err, disk.ErrHangs) {
		return client.Problem(check, client.Textf("the node can't accept pushes: %s", err), disk.Remedy(err))
	}

	return client.Fine(check, "the disk accepts writes, unless it is full")
}

// checkReads reports layers whose files exist, but can't be read.
func (d *Doctor) checkReads() client.Finding {
	err := d.Blobs.CheckReads()
	if err == nil {
		return client.Finding{}
	}

	return client.Problem(client.ReadsCheck, client.Textf("the node can't read some of its layers: %s", err),
		"make the files readable for the user that runs pier, or repair the disk; then run `pier storage scrub --now`")
}

func describeSpace(u disk.Usage) client.Text {
	return client.Textf("%s free, %s of it reserved", units.FormatSize(u.Free), units.FormatSize(u.Reserve))
}

func outOfInodes(check client.CheckName) client.Finding {
	return client.Problem(check, "the disk has run out of inodes, so the node can't store pushes",
		"delete files on this disk or enlarge its file system; `df -i` shows the free inodes")
}

// checkDataDisk checks the free space on the disk that holds the Raft log and the state. It applies only if the blobs
// are on a different disk, since checkDisk already covers a shared disk.
func (d *Doctor) checkDataDisk() client.Finding {
	const (
		check  = client.DataDiskCheck
		remedy = "enlarge the disk of the data directory, or delete other files on it"
	)

	if d.DataSpace == d.BlobSpace {
		return client.Finding{}
	}

	usage, err := d.DataSpace.Usage()
	if err != nil {
		return client.Problem(check, client.Textf("can't measure the disk: %s", err), "see the system's log")
	}

	space := describeSpace(usage)
	switch {
	case usage.OutOfInodes:
		return outOfInodes(check)
	case !usage.Fits(0):
		return client.Problem(check, client.Textf("the disk is full, so the node can't store pushes: %s", space), remedy)
	case !usage.Fits(usage.Reserve):
		return client.Warning(check, client.Textf("the disk is nearly full: %s", space), remedy)
	default:
		return client.Fine(check, space.String())
	}
}

// checkCapacity warns if --capacity is larger than the disk that holds the blobs.
func (d *Doctor) checkCapacity() client.Finding {
	u, err := d.BlobSpace.Usage()
	if err != nil || d.Config.Capacity.Bytes <= u.Size {
		return client.Finding{}
	}

	return client.Warning(client.CapacityCheck,
		client.Textf("--capacity is %s, but the disk has only %s, so it may fill up before the others",
			d.Config.Capacity.String(), units.FormatSize(u.Size)),
		"lower --capacity, or remove the setting")
}

// checkDisk checks the free space on the disk that holds the blobs.
func (d *Doctor) checkDisk() client.Finding {
	const check = client.DiskCheck

	usage, err := d.BlobSpace.Usage()
	if err != nil {
		return client.Problem(check, client.Textf("can't measure the disk: %s", err), "see the system's log")
	}
	if usage.OutOfInodes {
		return outOfInodes(check)
	}

	space := describeSpace(usage)
	if usage.Fits(max(usage.Reserve, store.UploadSpace)) {
		if finding, ok := checkUntaggedOnDisk(usage, d.unusedSpace); ok {
			return finding
		}
		return client.Fine(check, space.String())
	}

	remedy := client.Textf("delete images (`pier storage du` shows the largest repositories) or enlarge the disk; " +
		"--disk-reserve sets how much space is kept free")

	unused := d.unusedSpace()
	if unused.Untagged > 0 {
		remedy = client.Textf("untagged images hold %s: %s; or %s",
			units.FormatSize(unused.Untagged), untaggedRemedy(), remedy)
	}
	if unused.Reclaimable > 0 {
		remedy = client.Textf("`pier storage gc --now` frees %s of deleted images and other garbage; or %s",
			units.FormatSize(unused.Reclaimable), remedy)
	}

	if size := d.Blobs.Uploads.TotalBytes(); size > 0 {
		remedy = client.Textf("unfinished uploads take %s, which Pier frees if they are broken or idle; otherwise, %s",
			units.FormatSize(size), remedy)
	}

	if !usage.Fits(store.UploadSpace) {
		return client.Problem(check, client.Textf("the disk is full, so the node can't store pushes: %s", space), remedy)
	}

	return client.Warning(check, client.Textf("the disk is nearly full: %s", space), remedy)
}

// checkUntaggedOnDisk warns before a disk is nearly full, if untagged images hold a large part of it.
func checkUntaggedOnDisk(usage disk.Usage, measure func() fsm.UnusedSpace) (_ client.Finding, found bool) {
	used := usage.Size - usage.Free
	if !fsm.IsFillingUp(used, usage.Size-usage.Reserve) {
		return client.Finding{}, false
	}

	untagged := measure().Untagged
	if !fsm.IsLargeShare(untagged, used) {
		return client.Finding{}, false
	}

	message := client.Textf("the disk is filling up, and untagged images hold %s of it: %s",
		units.FormatSize(untagged), describeSpace(usage))
	return client.Warning(client.DiskCheck, message, untaggedRemedy()), true
}

func untaggedRemedy() client.Text {
	return client.Textf("remove them with `pier storage gc --now --untagged`, " +
		"and limit how long they stay with `pier policy set PATTERN --keep-untagged 30d`")
}

// unusedSpace estimates how much of this node's disk the images without a tag take. That is costly in a large registry,
// so call it only if the disk is filling up.
func (d *Doctor) unusedSpace() fsm.UnusedSpace {
	return d.unused.Get(func() fsm.UnusedSpace {
		// The forecast is finished even if the caller gives up, so that the next check can use it.
		amounts, _ := d.State.ReclaimableBySweep(context.Background(), "", nil) // Other checks report an unreadable state.
		unused := fsm.SumUnused(amounts, false)

		// With fewer replicas than nodes, or with a bucket, this disk has only a part of the blobs.
		counts, _ := d.State.Counts()
		if stored := d.Blobs.Stats().Bytes; stored < counts.Bytes {
			share := float64(stored) / float64(counts.Bytes)
			unused.Reclaimable = int64(share * float64(unused.Reclaimable))
			unused.Untagged = int64(share * float64(unused.Untagged))
		}
		return unused
	})
}

// checkBlobs reports images with layers that no node has, and blobs that this node is taking too long to replicate.
func (d *Doctor) checkBlobs() client.Finding {
	const check = client.BlobsCheck

	if loss, isLost := describeLoss(d.Blobs.Lost(), d.State.Why); isLost {
		return client.Critical(check, loss,
			"push these images again with `skopeo copy --all`, "+
				"restore them with `pier backup restore TARGET REPOSITORY`, or delete them")
	}

	stats := d.Blobs.Stats()
	if stats.Missing > 0 && stats.OldestMissing > maxReplicationLag {
		return client.Problem(client.ReplicationCheck,
			client.Textf("blobs missing on this node: %d, the oldest for %s",
				stats.Missing, stats.OldestMissing.Round(time.Second)),
			d.missingBlobsRemedy())
	}

	return client.Fine(check, "the node has its blobs, or is copying them")
}

// missingBlobsRemedy returns the advice for a node that can't fetch the blobs that it should store.
func (d *Doctor) missingBlobsRemedy() client.Text {
	if err := d.Blobs.Fault(); err != nil {
		return client.Text{Format: disk.Remedy(err)}
	}

	if d.Config.BlobSource != "" {
		return client.Textf("start the nodes that have them, or make the backup %s readable; the log names the errors",
			d.Config.BlobSource)
	}

	return client.Textf("start the nodes that have them; the log names the errors")
}

// describeLoss names the images that need the lost layers, and reports whether there may be any. It traces only the
// first maxLostLayers layers with why, and counts them all if there are more.
func describeLoss(lost []digest.Digest, why func(digest.Digest) ([]fsm.Reason, error)) (client.Text, bool) {
	var affected []string
	for _, layer := range lost[:min(len(lost), maxLostLayers)] {
		reasons, err := why(layer)
		if err != nil {
			return client.Textf("layers that no node has: %d; their images can't be looked up: %v", len(lost), err), true
		}

		for _, reason := range reasons {
			switch {
			case len(reason.Tags) > 0:
				affected = append(affected, string(reason.Repo)+":"+string(reason.Tags[0]))
			case len(reason.Path) > 0:
				manifest := reason.Path[len(reason.Path)-1]
				affected = append(affected, string(reason.Repo)+"@"+manifest.String())
			}
		}
	}

	slices.Sort(affected)
	names := strings.Join(slices.Compact(affected), ", ")

	if len(lost) > maxLostLayers {
		return client.Textf("layers that no node has: %d; the first %d belong to %s", len(lost), maxLostLayers, names), true
	}

	return client.Textf("no node has all layers of %s", names), len(affected) > 0
}

// checkAudit warns if the node has dropped entries from its audit log.
func (d *Doctor) checkAudit() client.Finding {
	const check = client.AuditCheck

	if n := d.Audit.Dropped(); n > 0 {
		return client.Warning(check,
			client.Textf("lines of the audit log lost since the node started: %d", n),
			"the disk was full, faulty or too slow, or very many requests were refused; see pier_audit_dropped_total")
	}

	return client.Fine(check, "the audit log is complete")
}

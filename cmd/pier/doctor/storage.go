package doctor

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"pier/api/client"
	"pier/blobsync/store"
	"pier/internal/disk"
	"pier/internal/units"
)

const (
	blobsLate = time.Minute // how long a blob may be missing on this node
	pageSize  = 1000
)

// checkMode checks who can access a directory. An empty path has no finding.
func checkMode(check, path string) client.Finding {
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
			client.Textf("chmod o= %s", path))
	case mode&0o005 != 0:
		return client.Warning(check,
			client.Textf("every user of this machine can read the images in %s (mode %04o)", path, mode),
			client.Textf("chmod o= %s", path))
	}
	return client.Fine(check, "only its user can access the directory")
}

func modeOf(path string) (fs.FileMode, error) {
	info, err := os.Stat(path)
	if err != nil {
		return 0, err
	}
	return info.Mode().Perm(), nil
}

func (d *Doctor) checkWrites(ctx context.Context) client.Finding {
	const check = "writes"
	if err := d.Blobs.CheckDisks(ctx); errors.Is(err, disk.ErrFaulty) || errors.Is(err, disk.ErrHangs) {
		return client.Problem(check, client.Textf("the node takes no pushes: %s", err), disk.Remedy(err))
	}
	return client.Fine(check, "the disk takes writes, unless it is full")
}

func describeSpace(u disk.Usage) client.Text {
	return client.Textf("%s free, %s of it reserved", units.FormatSize(u.Free), units.FormatSize(u.Reserve))
}

func outOfInodes(check string) client.Finding {
	return client.Problem(check, "the disk has run out of inodes, so the node refuses pushes",
		"delete files on this disk or enlarge its file system; `df -i` shows the free inodes")
}

// checkDataDisk checks the disk of the log and the state, if the blobs are on another one.
func (d *Doctor) checkDataDisk() client.Finding {
	const check, remedy = "data-disk", "enlarge the disk of the data directory, or delete other files on it"
	if d.DataSpace == d.BlobSpace {
		return client.Finding{}
	}
	switch u, err := d.DataSpace.Usage(); {
	case err != nil:
		return client.Problem(check, client.Textf("can't measure the disk: %s", err), "see the system's log")
	case u.OutOfInodes:
		return outOfInodes(check)
	case !u.Fits(0):
		return client.Problem(check,
			client.Textf("the disk is full, so the node refuses pushes: %s", describeSpace(u)),
			remedy)
	case !u.Fits(u.Reserve):
		return client.Warning(check, client.Textf("the disk is nearly full: %s", describeSpace(u)), remedy)
	default:
		return client.Fine(check, describeSpace(u).String())
	}
}

func (d *Doctor) checkCapacity() client.Finding {
	u, err := d.BlobSpace.Usage()
	if err != nil || d.Config.Capacity.Bytes <= u.Size {
		return client.Finding{}
	}
	return client.Warning("capacity",
		client.Textf("the setting capacity is %s, but the disk has only %s, so it may fill up before the others",
			d.Config.Capacity.String(), units.FormatSize(u.Size)),
		"lower the setting capacity, or remove it")
}

func (d *Doctor) checkDisk() client.Finding {
	const check = "disk"
	u, err := d.BlobSpace.Usage()
	space := describeSpace(u)
	remedy := client.Textf("delete images (`pier du` shows the largest repositories) or enlarge the disk; " +
		"the setting disk-reserve is the space to keep free")
	switch {
	case err != nil:
		return client.Problem(check, client.Textf("can't measure the disk: %s", err), "see the system's log")
	case u.OutOfInodes:
		return outOfInodes(check)
	case u.Fits(max(u.Reserve, store.UploadSpace)):
		return client.Fine(check, space.String())
	}
	if n := d.reclaimable(); n > 0 {
		remedy = client.Textf("`pier gc --now` frees %s of deleted and replaced images; or %s", units.FormatSize(n), remedy)
	}
	if !u.Fits(store.UploadSpace) {
		return client.Problem(check,
			client.Textf("the disk is full, so the node refuses pushes: %s", space),
			remedy)
	}
	return client.Warning(check, client.Textf("the disk is nearly full: %s", space), remedy)
}

// reclaimable returns the size of the blobs that only deleted and replaced images need.
func (d *Doctor) reclaimable() (sum int64) {
	for name, err := range d.State.AllRepositories("", "") {
		if err != nil {
			return 0
		}

		days, _ := d.State.Reclaimable(name)
		for _, day := range days {
			sum += day.Bytes
		}
	}

	for repo, err := range d.State.AllDeletedRepositories() {
		if err != nil {
			return sum
		}
		sum += repo.ImageSize
	}

	return sum
}

func (d *Doctor) checkBlobs() client.Finding {
	const check = "blobs"
	if images := d.incompleteImages(); len(images) > 0 {
		return client.Problem(check,
			client.Textf("no node has all layers of %s", strings.Join(images, ", ")),
			"push these images again, restore them with `pier restore TARGET REPOSITORY`, or delete them")
	}
	if f := d.Blobs.Stats(); f.Missing > 0 && f.OldestMissing > blobsLate {
		remedy := client.Textf("start the nodes that have them; the log names the errors")
		if fault := d.Blobs.Fault(); fault != nil {
			remedy = client.Text{Format: disk.Remedy(fault)}
		} else if d.Config.BlobSource != "" {
			remedy = client.Textf("start the nodes that have them, or make the backup %s readable; the log names the errors",
				d.Config.BlobSource)
		}
		return client.Problem("replication",
			client.Textf("blobs missing on this node: %d, the oldest for %s",
				f.Missing, f.OldestMissing.Round(time.Second)),
			remedy)
	}
	return client.Fine(check, "the node has its blobs, or is copying them")
}

// incompleteImages returns images with a layer that no node has. It looks at the first 100 such layers.
func (d *Doctor) incompleteImages() []string {
	var out []string
	lost := d.Blobs.Lost()
	for _, layer := range lost[:min(len(lost), 100)] {
		reasons, err := d.State.Why(layer)
		if err != nil {
			return nil
		}
		for _, r := range reasons {
			if len(r.Tags) > 0 {
				out = append(out, string(r.Repo)+":"+string(r.Tags[0]))
			} else if len(r.Path) > 0 {
				out = append(out, string(r.Repo)+"@"+r.Path[len(r.Path)-1].String())
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

func (d *Doctor) checkAudit() client.Finding {
	const check = "audit"
	if n := d.Audit.Dropped(); n > 0 {
		return client.Warning(check,
			client.Textf("lines of the audit log lost since the node started: %d", n),
			"the disk was full, faulty or too slow, or very many requests were refused; see pier_audit_dropped_total")
	}
	return client.Fine(check, "the audit log is complete")
}

package doctor

import (
	"strings"
	"testing"

	"pier/api/client"
	"pier/internal/disk"
)

func TestDiskChecksNameInodes(t *testing.T) {
	withoutInodes := func() *disk.Space {
		space := disk.NewSpace(t.TempDir(), disk.Reserve{Bytes: 1}, nil)
		space.Stat = func(string) (disk.Stats, error) { return disk.Stats{Size: 1 << 30, Free: 1 << 29, Inodes: 2000}, nil }
		return space
	}
	d := &Doctor{DataSpace: withoutInodes(), BlobSpace: withoutInodes()}
	// Add cached blobs. Their bytes count as free space, which must not hide the lack of inodes.
	d.BlobSpace.Cached = func() int64 { return 1 << 28 }

	for _, finding := range []client.Finding{d.checkDataDisk(), d.checkDisk()} {
		if !strings.Contains(finding.Message, "inodes") {
			t.Errorf("the finding for a disk without free inodes = %+v, want it to mention inodes", finding)
		}
	}
}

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
	d.BlobSpace.Cached = func() int64 { return 1 << 28 } // cached bytes count as free, which must not hide the problem

	for _, finding := range []client.Finding{d.checkDataDisk(), d.checkDisk()} {
		if !strings.Contains(finding.Message, "inodes") {
			t.Errorf("the finding doesn't name the inodes: %+v", finding)
		}
	}
}

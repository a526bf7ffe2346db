package doctor

import (
	"strings"
	"testing"

	"pier/api/client"
	"pier/fsm"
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

func TestUntaggedImagesAreReportedOnlyIfTheyFillTheDisk(t *testing.T) {
	for _, test := range []struct {
		used, untagged            int64
		wantMeasured, wantWarning bool
	}{
		{used: 700, untagged: 600},
		{used: 800, untagged: 100, wantMeasured: true},
		{used: 800, untagged: 200, wantMeasured: true, wantWarning: true},
	} {
		isMeasured := false
		measure := func() fsm.UnusedSpace {
			isMeasured = true
			return fsm.UnusedSpace{Untagged: test.untagged}
		}

		finding, _ := checkUntaggedOnDisk(disk.Usage{Size: 1000, Free: 1000 - test.used, Reserve: 50}, measure)
		warns := strings.Contains(finding.Remedy, "--now --untagged")
		if isMeasured != test.wantMeasured || warns != test.wantWarning {
			t.Errorf("the check measured: %t, and found %+v; want %+v", isMeasured, finding, test)
		}
	}
}

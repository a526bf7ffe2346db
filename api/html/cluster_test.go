package html

import (
	"strings"
	"testing"
	"time"

	"pier/api/client"
)

func TestMissingBackupNeedsAttention(t *testing.T) {
	renderer, err := New()
	if err != nil {
		t.Fatal(err)
	}

	for name, test := range map[string]struct {
		backup time.Time
		bucket client.Bucket
		warns  bool
	}{
		"no backup": {warns: true},
		"backup":    {backup: time.Now()},
		"snapshot":  {bucket: client.Bucket{Mode: "active", Snapshot: time.Now()}},
	} {
		day := &Day{Pushes: Series{0}, Pulls: Series{0}, DiskUse: Series{0}, LastBackup: test.backup}
		body := Cluster{Checked: true, Day: day, Bucket: test.bucket}
		page, err := renderer.Render(Frame{Preferences: Preferences{Language: "en"}}, body)
		if err != nil {
			t.Fatal(err)
		}

		_, section, _ := strings.Cut(string(page.Body), "Needs attention")
		if strings.Contains(section, "No backup") != test.warns || strings.Contains(section, "No problems") == test.warns {
			t.Errorf("%s: the Needs attention section = %s, want a backup warning: %t", name, section, test.warns)
		}
	}
}

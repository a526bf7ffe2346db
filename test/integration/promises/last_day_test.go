package promises

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"pier/cmd/pier/datadir"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

// The web UI's charts of the last 24 hours survive a restart. If their file is damaged, the node starts with empty
// charts.
func TestChartHistorySurvivesARestart(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, _ := harness.StartWithImage(t, 1)
		x := c.Nodes[0]

		startAndSee := func(text string) {
			t.Helper()

			x.Start()
			c.WaitReady()
			page, _, err := x.Want(200, "GET", "/-/cluster", nil, "Accept", "text/html")
			if c.Must(err); !bytes.Contains(page, []byte(text)) {
				t.Errorf("the Cluster page lacks %q:\n%s", text, page)
			}
		}

		x.Stop()
		startAndSee("Pushes: 1")

		x.Stop()
		c.Must(os.WriteFile(filepath.Join(x.Dir, datadir.HistoryFile), []byte(`[{"pushes":7`), 0o600))
		startAndSee("Pushes: 0")
	})
}

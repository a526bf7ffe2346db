package doctor

import (
	"path/filepath"
	"strings"
	"testing"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/fsm"
)

func TestRegistryIsClosedBeforeTheClusterForms(t *testing.T) {
	state, err := fsm.Open(fsm.Config{Path: filepath.Join(t.TempDir(), "state"), Fatal: func(err error) { t.Error(err) }})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = state.Close() }()

	cfg := config.Default()
	cfg.Listen = "0.0.0.0:5000"
	if problem, _ := Exposure(cfg, state.State); problem != "" {
		t.Errorf("a node without a cluster reports %q, want no exposure", problem)
	}

	d := &Doctor{Config: cfg, State: state.State}
	if finding := d.checkExposure(); finding.Level != client.LevelOK || !strings.Contains(finding.Message, "closed") {
		t.Errorf("the exposure finding = %+v, want OK for a closed registry", finding)
	}
}

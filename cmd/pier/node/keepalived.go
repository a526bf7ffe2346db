package node

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"pier/cmd/pier/datadir"
	"pier/internal/disk"
	"pier/internal/wait"
)

// keepalived checks a node twice a second, and starting `pier health` that often would cost far more CPU time than the
// node itself. A ready node therefore leaves a mark in a file, and keepalived's shell script takes the mark out. The
// script runs `pier health` only if it finds no mark, so a node that hangs or has no runtime directory is still
// judged correctly. cmd/pier/provision has the script.

// markInterval is half of the time between two checks.
const markInterval = 500 * time.Millisecond

// markReadiness replaces the marks that keepalived has taken, until ctx is canceled.
func (p *parts) markReadiness(ctx context.Context) error {
	dir := p.opts.RuntimeDir
	if p.cfg.VirtualIP == "" || dir == "" {
		return nil
	}

	switch err := os.Mkdir(dir, 0o700); {
	case err == nil:
		defer func() { _ = os.Remove(dir) }()
	case !os.IsExist(err):
		p.opts.Logger.Info("keepalived's checks would cost less if this node had a runtime directory", "err", err)
		return nil
	}

	pulls := readyMark{path: filepath.Join(dir, datadir.PullsMark)}
	pushes := readyMark{path: filepath.Join(dir, datadir.PushesMark)}
	defer pulls.remove()
	defer pushes.remove()

	wait.Every(ctx, markInterval, func() {
		if pushes.wasTaken() {
			p.keepalivedChecked.Store(new(time.Now()))
		}

		// The probe for pulls is cheap, and no node that fails it accepts pushes.
		if p.api.Probe(false) != nil {
			pulls.remove()
			pushes.remove()
			return
		}

		if !pulls.isSet() {
			pulls.set()
		}
		if !pushes.isSet() && p.api.Probe(true) == nil {
			pushes.set()
		}
	})

	return nil
}

// readyMark is a file that lets keepalived's next check pass, unless it is empty or missing. Errors don't matter,
// because the check then asks the node.
type readyMark struct {
	path    string
	written bool // whether set has been called since the mark was last taken or removed
}

func (m *readyMark) isSet() bool {
	info, err := os.Lstat(m.path)
	return err == nil && info.Size() > 0
}

// wasTaken reports whether keepalived has taken the mark since the previous call.
func (m *readyMark) wasTaken() bool {
	if !m.written || m.isSet() {
		return false
	}

	m.written = false
	return true
}

func (m *readyMark) set() {
	f, err := disk.Create(m.path)
	if err != nil {
		return
	}
	defer func() { _ = f.Close() }()

	_, err = f.WriteString("ready\n")
	m.written = err == nil
}

func (m *readyMark) remove() {
	m.written = false
	_ = os.Remove(m.path)
}

// watchKeepalived wraps the control socket's handler, and records when keepalived last checked the node. Only the probe
// for pushes counts, because the node itself sends the other probe for systemd's watchdog.
func (p *parts) watchKeepalived(control http.Handler) http.Handler {
	p.keepalivedChecked.Store(new(time.Now()))

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/readyz" && r.URL.Query().Get("for") == "push" {
			p.keepalivedChecked.Store(new(time.Now()))
		}

		control.ServeHTTP(w, r)
	})
}

// keepalivedSilence returns for how long the node has run without a check from keepalived.
func (p *parts) keepalivedSilence() time.Duration {
	checked := p.keepalivedChecked.Load()
	if checked == nil {
		return 0
	}

	return time.Since(*checked)
}

package registry

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/apierr"
	"pier/fsm"
)

const (
	pullStep  = 24 * time.Hour // precision of the time of a manifest's last pull
	maxPulls  = 100_000        // that wait to be reported
	pullBatch = 1000           // in one command
)

// pulls are the pulls that the state doesn't know yet. They are reported in batches, since a command for each pull
// would cost too much.
type pulls struct {
	mu      sync.Mutex
	waiting map[fsm.Use]struct{}
}

func (p *pulls) note(repo fsm.Repo, m fsm.ManifestInfo) {
	if time.Since(m.Pulled).Abs() < pullStep { // a leader with a wrong clock may have set Pulled far ahead
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.waiting == nil {
		p.waiting = make(map[fsm.Use]struct{})
	}
	if len(p.waiting) < maxPulls {
		p.waiting[fsm.Use{Repo: repo, Digest: m.Digest, Pull: true}] = struct{}{}
	}
}

// take returns some of the pulls, and forgets them.
func (p *pulls) take() (out []fsm.Use) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for use := range p.waiting {
		if len(out) == pullBatch {
			break
		}
		out = append(out, use)
		delete(p.waiting, use)
	}
	return out
}

func (p *pulls) putBack(uses []fsm.Use) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, use := range uses {
		p.waiting[use] = struct{}{}
	}
}

// ReportPulls tells the state which manifests were pulled.
func (g *Registry) ReportPulls(ctx context.Context) error {
	for uses := g.pulls.take(); len(uses) > 0; uses = g.pulls.take() {
		if err := g.access.Renew(ctx, uses); err != nil {
			g.pulls.putBack(uses)
			return err
		}
	}
	return nil
}

// keep postpones the removal of a blob or manifest that no image references. It is called before a client learns that
// the content exists, since the client then doesn't upload it again. For the same content, it proposes a command at
// most twice a day.
func (g *base) keep(ctx context.Context, s *access.Session, repo fsm.Repo, d digest.Digest, blob bool) error {
	soon, err := g.state.EndsSoon(repo, d, blob)
	if err != nil || !soon || !s.MayPush(repo) {
		return err
	}
	err = g.access.Renew(ctx, []fsm.Use{{Repo: repo, Digest: d, Blob: blob}})
	switch {
	case errors.Is(err, apierr.ErrUnavailable): // without a quorum, the client can't finish its push anyway
		return nil
	case err == nil && blob: // the latest state may not have it anymore
		_, err = g.state.Blob(repo, d)
	case err == nil:
		_, err = g.state.StatManifest(repo, d)
	}
	return err
}

package node

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"

	"pier/api/backup"
	"pier/api/certs"
	"pier/cluster"
	"pier/cluster/transport"
	"pier/cmd/pier/config"
	"pier/cmd/pier/repair"
)

// nextConfig returns the settings of the next start, and the error with which that start would refuse them or the files
// that they name. It changes nothing. The doctor checks the secret and the directories by itself.
func (p *parts) nextConfig(ctx context.Context) (config.Config, error) {
	next, err := p.opts.NextConfig()
	if err != nil {
		return next, err
	}

	if err := p.checkNextCertificates(next.Access); err != nil {
		return next, err
	}
	if err := p.checkNextBlobSource(next); err != nil {
		return next, fmt.Errorf("open the blob source: %w", err)
	}

	return next, p.checkNextJoin(ctx, next)
}

// checkNextCertificates loads the TLS files, except those that the node keeps reloading and checking anyway.
func (p *parts) checkNextCertificates(next config.Access) error {
	current := p.cfg.Access
	if next.TLSCert == current.TLSCert && next.TLSKey == current.TLSKey {
		next.TLSCert = ""
	}
	if next.TLSClientCA == current.TLSClientCA {
		next.TLSClientCA = ""
	}
	if next.TLSCert == "" && next.TLSClientCA == "" && next.ACMECAFile == "" {
		return nil
	}

	cfg := p.certsConfig(next, *p.secrets.Load())
	cfg.Logger = slog.New(slog.DiscardHandler)

	_, err := certs.Open(cfg)
	return err
}

func (p *parts) checkNextBlobSource(next config.Config) error {
	// Don't touch the source needlessly, because it may be a network drive that hangs.
	if next.BlobSource == p.cfg.BlobSource {
		return backup.Options{Identity: next.BlobSourceKey}.CheckKeys()
	}

	_, err := openBlobSource(next, p.opts)
	return err
}

// checkNextJoin returns ErrFoundedAlone if prepareJoin would.
func (p *parts) checkNextJoin(ctx context.Context, next config.Config) error {
	if slices.Equal(next.Join, p.cfg.Join) && next.BootstrapExpect == p.cfg.BootstrapExpect {
		return nil
	}

	// The node's own resolver would write the new addresses to its file.
	resolver := transport.NewResolver(cmp.Or(p.opts.Network, transport.System()), "")
	defer resolver.Close()

	wantsOthers := cluster.WantsOthers(ctx, cluster.Config{
		DataDir:         next.DataDir,
		Listen:          next.ClusterListen,
		Advertise:       next.ClusterAdvertise,
		Join:            next.Join,
		BootstrapExpect: next.BootstrapExpect,
		Resolver:        resolver,
	})
	if !wantsOthers {
		return nil
	}

	contents, err := repair.ContentsOf(p.state.State, next.Access.AdminUser)
	if err == nil && !contents.Empty() {
		return ErrFoundedAlone
	}

	return nil
}

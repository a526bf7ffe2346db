package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"pier/cluster/transport"
)

// This file has what `pier init` needs, besides Join, to prepare a node before its first start.

// previewTimeout limits how long PreviewInvite waits for each member.
const previewTimeout = 15 * time.Second

// Preview is what a new node can learn from a cluster without consuming its invite.
type Preview struct {
	// Settings holds a member's Config.InviteSettings.
	Settings map[string]string
	// LocalHost is the IP address from which this machine has reached the member.
	LocalHost string
}

// PreviewInvite asks the members named in cfg.Token for their settings, and leaves the invite usable. It returns the
// same errors as Join, except for ErrOwnInvite.
func PreviewInvite(ctx context.Context, cfg JoinConfig) (Preview, error) {
	invite, err := parseToken(cfg.Token, time.Now())
	if err != nil {
		return Preview{}, err
	}

	var failures []error
	for _, address := range invite.Addresses {
		reply, localHost, err := previewAt(ctx, cmp.Or(cfg.Network, transport.System()), address, invite)
		if err == nil {
			return Preview{Settings: reply.Settings, LocalHost: localHost}, nil
		}
		if errors.Is(err, ErrTokenUsed) {
			return Preview{}, err
		}

		failures = append(failures, fmt.Errorf("%s: %w", address, err))
	}

	return Preview{}, errors.Join(failures...)
}

func previewAt(
	ctx context.Context, network transport.Network, address string, invite token,
) (reply joinReply, localHost string, err error) {
	ctx, cancel := context.WithTimeout(ctx, previewTimeout)
	defer cancel()

	conn, err := transport.DialJoin(ctx, network, address, invite.Fingerprint)
	if err != nil {
		return joinReply{}, "", fmt.Errorf("%w (%w)", ErrNoContact, err)
	}
	defer func() { _ = conn.Close() }()

	localHost, _, _ = net.SplitHostPort(conn.LocalAddr().String())
	reply, err = sendJoinRequest(ctx, conn, joinRequest{Preview: invite.Key})
	return reply, localHost, err
}

// serveInvite redeems or previews an invite, as the request says. A preview doesn't reveal the cluster's secrets.
func (m *membership) serveInvite(ctx context.Context, request joinRequest) (joinReply, error) {
	if len(request.Preview) == 0 {
		return m.redeemInvite(ctx, request.Key)
	}

	secrets, err := m.node.rotator.SecretsForInvite()
	if err != nil {
		return joinReply{}, err
	}

	expires, err := m.findInvite(ctx, keyHash(request.Preview, secrets))
	if err != nil {
		return joinReply{}, err
	}
	if time.Now().After(expires) {
		return joinReply{}, ErrTokenExpired
	}

	if m.node.cfg.InviteSettings == nil {
		return joinReply{}, nil
	}

	_, decided := m.node.records.Replication()
	return joinReply{Settings: m.node.cfg.InviteSettings(!decided)}, nil
}

// Found prepares the data directory dir for a node that forms a new cluster at its first start. The directory must not
// belong to a node yet, because that start deletes any earlier data.
func Found(dir string) error {
	return stage(dir, stagedJoin{Identity: identity{Phase: phaseNew}})
}

// NodeFiles returns the names of the files that show that a data directory belongs to a node.
func NodeFiles() []string { return []string{stagedFile, identityFile, logFile} }

// HasJoined reports whether the node in cfg.DataDir already belongs to the cluster that issued cfg.Token, even if that
// invite has expired. It returns ErrTokenInvalid or ErrOwnInvite as Join does.
//
// The node must have the cluster's secret, and know one of the members in the invite. The secret alone isn't enough,
// because a node that was restored from a backup may have it too, and forms a separate cluster.
func HasJoined(cfg JoinConfig) (bool, error) {
	invite, err := decodeToken(cfg.Token)
	if err != nil {
		return false, err
	}
	if invite.Addresses[0] == cfg.Advertise {
		return false, ErrOwnInvite
	}

	// A file that is missing or damaged simply contributes no secrets or peers.
	var staged stagedJoin
	data, _ := os.ReadFile(filepath.Join(cfg.DataDir, stagedFile))
	_ = json.Unmarshal(data, &staged)

	secrets, _ := transport.LoadSecrets(filepath.Join(cfg.DataDir, secretFile))
	secrets = append(secrets, staged.Secrets...)
	hasSecret := slices.Contains(secrets.Fingerprints(), invite.Fingerprint)

	id, _ := loadIdentity(cfg.DataDir)
	if id.Phase == phaseRecovered {
		id.Peers = nil // A recovered node remembers its former peers, but is the only member of its cluster.
	}

	peers := slices.Concat(id.Peers, staged.Identity.Peers)
	knowsMember := slices.ContainsFunc(invite.Addresses, func(address string) bool {
		return address != cfg.Advertise && slices.Contains(peers, address)
	})

	return hasSecret && knowsMember, nil
}

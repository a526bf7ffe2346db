package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"testing"
	"time"

	"pier/cluster/rotation"
	"pier/cluster/transport"
	"pier/internal/model"
	"pier/test/kit/bubble"
)

// A node accepts a new cluster secret only from a member of its cluster.
func TestNewSecretIsAcceptedOnlyFromMembers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(2)

		stranger, err := transport.New(
			transport.Config{ID: "stranger", Listen: "127.0.0.1:0", Secrets: h.secrets, Network: h.net.Of("stranger")},
		)
		if err != nil {
			t.Fatal(err)
		}
		defer stranger.Close()

		caller := newHTTPTransport(func(ctx context.Context, _, _ string) (net.Conn, error) {
			return stranger.Dial(ctx, transport.ProtoPeer, "", nodes[1].address)
		})
		defer caller.CloseIdleConnections()

		err = restoreError(rpcClient(caller).Call(t.Context(), "peer", "secret", transport.NewSecret(), nil))
		if !errors.Is(err, ErrNotMember) {
			t.Errorf("sending a secret as a non-member = %v, want ErrNotMember", err)
		}

		if err := nodes[0].cluster.peers.send(t.Context(), nodes[1].cluster.ID(), "secret", nil, nil); err == nil {
			t.Error("sending an empty secret to a peer succeeded, want an error")
		}
		if got := nodes[1].cluster.rotator.Secrets(); len(got) != 1 {
			t.Errorf("the node accepts the secrets %v, want only the original one", got.Fingerprints())
		}
	})
}

// Once a rotation has begun, no node can join with an earlier invite or with only the old secret.
func TestRotationInvalidatesInvites(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startConnected(3)
		ldr := waitLeader(t, nodes)
		away := nodesExcept(nodes, ldr)[0]
		rest := nodesExcept(nodes, away)
		ctx := t.Context()

		token, _, err := ldr.cluster.Invite(ctx, time.Hour, model.Inviter{})
		if err != nil {
			t.Fatal(err)
		}

		h.rotateWithout(away, nodes)
		guest := h.newNode(nil)
		if err := guest.redeemInvite(token); err == nil {
			t.Fatal("an earlier invite was accepted during the rotation, want it refused")
		}
		if _, _, err := rest[1].cluster.Invite(ctx, time.Hour, model.Inviter{}); !errors.Is(err, rotation.ErrRotating) {
			t.Fatalf("creating an invite during the rotation = %v, want ErrRotating", err)
		}

		// A node with only the old secret must wait. A node with all secrets is added, and the rotation waits for it.
		late := h.newNode(func(c *Config) { c.Join = []string{ldr.address} })
		late.start()
		eventually(t, func() error {
			err := waitLeader(t, rest).cluster.addOrMoveMember(ctx, late.cluster.memberInfo())
			if errors.Is(err, rotation.ErrRotating) {
				return nil
			}
			return fmt.Errorf("adding a node with only the old secret during the rotation = %v, want ErrRotating", err)
		})

		late.stop()
		late.secrets = ldr.cluster.rotator.Secrets()
		startAll(late)

		startAll(away)
		nodes = append(nodes, late)
		waitStep(t, rotation.StepKeep, nodes...)
		if err := guest.redeemInvite(token); err == nil {
			t.Fatal("an earlier invite was accepted after the rotation, want it refused")
		}

		// The old invite must also fail if its holder puts the new fingerprint into it.
		forged, err := parseToken(token, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		forged.Fingerprint = transport.Fingerprint(ldr.cluster.rotator.Secrets()[0])
		if err := guest.redeemInvite(forged.String()); !errors.Is(err, ErrTokenUsed) {
			t.Fatalf("old invite with the new fingerprint = %v, want ErrTokenUsed", err)
		}

		fresh, _, err := ldr.cluster.Invite(ctx, time.Hour, model.Inviter{})
		if err != nil {
			t.Fatal(err)
		}
		if err := guest.redeemInvite(fresh); err != nil {
			t.Fatal(err)
		}

		startAll(guest)
		waitStep(t, rotation.StepKeep, append(nodes, guest)...)
		if got := guest.cluster.rotator.Secrets(); len(got) != 2 || transport.Fingerprint(got[0]) != forged.Fingerprint {
			t.Errorf("secrets of the new node = %v, want two, with the new one first", got.Fingerprints())
		}

		// Dropping the old secret must invalidate existing invites, because someone who stole that secret could have created
		// them.
		stolen, _, err := ldr.cluster.Invite(ctx, time.Hour, model.Inviter{})
		if err != nil {
			t.Fatal(err)
		}

		if err := ldr.cluster.rotator.Drop(ctx); err != nil {
			t.Fatal(err)
		}
		h.skipGrace(append(nodes, guest))
		h.checkSecretReplaced(append(nodes, guest), h.secrets[0])
		if err := h.newNode(nil).redeemInvite(stolen); !errors.Is(err, ErrTokenUsed) {
			t.Errorf("invite from before the old secret was dropped = %v, want ErrTokenUsed", err)
		}
	})
}

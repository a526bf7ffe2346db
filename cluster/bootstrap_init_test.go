package cluster

import (
	"errors"
	"testing"
	"time"

	"pier/internal/model"
	"pier/test/kit/bubble"
)

func TestPreviewNeitherConsumesInviteNorRevealsSecret(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		member := h.startNodes(1)[0]
		guest := h.newNode(nil)

		text, _, err := member.cluster.Invite(t.Context(), time.Minute, model.Inviter{})
		if err != nil {
			t.Fatal(err)
		}
		invite, _ := decodeToken(text)
		cfg := JoinConfig{DataDir: guest.dir, Token: text, Network: h.net.Of(guest.name)}

		reply, _, err := previewAt(t.Context(), cfg.Network, member.address, invite)
		if err != nil || len(reply.Secrets) > 0 {
			t.Fatalf("the preview returns %+v, %v; want a reply without secrets", reply, err)
		}

		if err := guest.redeemInvite(text); err != nil {
			t.Fatal(err)
		}
		if _, err := PreviewInvite(t.Context(), cfg); !errors.Is(err, ErrTokenUsed) {
			t.Errorf("the preview of a used invite returns %v, want ErrTokenUsed", err)
		}

		time.Sleep(2 * time.Minute)
		if joined, err := HasJoined(cfg); !joined {
			t.Errorf("HasJoined = false, %v after the redeemed invite expired, want true", err)
		}
	})
}

// Previewing an expired invite must fail even if its holder has forged a later expiry time in the token. The member has
// to check its own record of the invite.
func TestExpiredInviteHasNoPreview(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		member := h.startNodes(1)[0]
		guest := h.newNode(nil)

		text, _, err := member.cluster.Invite(t.Context(), time.Minute, model.Inviter{})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Minute)

		forged, _ := decodeToken(text)
		forged.Expires = time.Now().Add(time.Hour).Unix()

		cfg := JoinConfig{Token: forged.String(), Network: h.net.Of(guest.name)}
		if _, err := PreviewInvite(t.Context(), cfg); !errors.Is(err, ErrTokenExpired) {
			t.Errorf("the preview of an expired invite returns %v, want ErrTokenExpired", err)
		}
	})
}

package cluster

import (
	"context"
	"encoding/json"
	"net"
	"testing"
	"time"

	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
)

// Connections that send no request don't keep an invited node from joining.
func TestSilentConnectionsDontBlockJoins(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := faultnet.New().Of("guest")
		lis, err := network.Listen("127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}

		ctx, cancel := context.WithCancel(t.Context())
		served := make(chan error, 1)
		go func() {
			served <- serveInvites(ctx, lis, func(_ context.Context, request joinRequest) (joinReply, error) {
				return joinReply{ClusterID: string(request.Key)}, nil
			})
		}()

		dial := func() net.Conn {
			t.Helper()

			c, err := network.Dial(ctx, lis.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = c.Close() })
			_ = c.SetDeadline(time.Now().Add(20 * time.Second))
			return c
		}

		var silent []net.Conn
		for range 10 * maxJoins {
			silent = append(silent, dial())
		}

		guest := dial()
		var reply joinReply
		if err := json.NewEncoder(guest).Encode(joinRequest{Key: []byte("guest")}); err != nil {
			t.Fatal(err)
		}
		if err := json.NewDecoder(guest).Decode(&reply); err != nil || reply.ClusterID != "guest" {
			t.Errorf("reply to the invited node = %+v, %v; want the cluster ID guest", reply, err)
		}

		for _, c := range silent {
			_ = c.Close()
		}
		cancel()
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
}

package promises

import (
	"net"
	"slices"
	"testing"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/test/kit/bubble"
	"pier/test/kit/faultnet"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// All configured addresses are host names, and DNS stops responding. Nodes still restart, accept pushes and replicate.
func TestPushesAndPullsNeedNoDNS(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		network := faultnet.New()
		network.SetName("pier.lan", "127.0.0.1")
		named := func(address string) string {
			_, port, _ := net.SplitHostPort(address)
			return "pier.lan:" + port
		}

		c := harness.StartWith(t, 3, harness.Options{Net: network, Configure: func(_ *harness.Node, cfg *config.Config) {
			cfg.Listen, cfg.ClusterListen = named(cfg.Listen), named(cfg.ClusterListen)
			cfg.ClusterAdvertise, cfg.Access.Open = cfg.ClusterListen, true
			for i, address := range cfg.Join {
				cfg.Join[i] = named(address)
			}
		}})

		before, after := harness.NewImage("team/app", "1", 1000), harness.NewImage("team/app", "2", 1000)
		c.Must(c.Nodes[0].Push(before))
		c.Whole(before)

		network.SilenceDNS(true)
		for _, x := range c.Nodes {
			x.Stop()
			x.Start()
			c.Must(x.PullDigests(before))
			c.WaitReady()
		}

		c.Must(c.Nodes[1].Push(after))
		c.Whole(after)

		found, err := client.Diagnose.Do(t.Context(), c.Nodes[0].Control(), client.None{})
		c.Must(err)
		if found = slices.DeleteFunc(found, func(f client.Finding) bool { return f.Check != "dns" }); len(found) != 3 {
			t.Errorf("the doctor's DNS findings = %+v, want 3", found)
		}
	})
}

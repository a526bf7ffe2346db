package promises

import (
	"testing"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/harness"
)

func TestSignaturePolicyReportsTheUpstreamsItCovers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := enableAccessControl(t, harness.Start(t, 1), nil)
		control := g.Nodes[0].Control()
		g.Must(client.AddSigner.Run(t.Context(), control, client.Signer{Name: "a", Keys: []string{cosign.NewKey().Public()}}))

		addUpstream := func(name string, want bool) {
			request := client.UpstreamRequest{Name: name, Settings: client.UpstreamSettings{"offline": "true"}}
			added, err := client.AddUpstream.Do(t.Context(), control, request)
			if err != nil || added.RequiresSignatures != want {
				t.Errorf("adding the upstream %s = %+v, %v, want RequiresSignatures to be %t", name, added, err, want)
			}
		}

		addUpstream("quay.io", false)
		for pattern, want := range map[string]int{"**": 1, "quay.io/**": 1, "quay.io/a/b": 1, "quay.io": 0, "team/**": 0} {
			effect, err := client.SetPolicy.Do(t.Context(), control, client.Policy{Pattern: pattern, Signers: []string{"a"}})
			if err != nil || len(effect.Fallbacks) != want {
				t.Errorf("fallbacks of a signature policy for %s = %v, %v, want %d upstreams", pattern, effect.Fallbacks, err, want)
			}
		}
		addUpstream("ghcr.io", true)
	})
}

package registries

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"pier/api/client"
	"pier/fsm"
	"pier/images/mirror"
	"pier/test/kit/bubble"
	"pier/test/kit/upstream"
)

func TestAllowPatternThatBeginsWithThePrefixIsRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := start(t, 1, nil).Leader().Mirror()
		u, _ := m.Upstreams().Named(hubName)

		for text, wantRefusal := range map[string]bool{
			"hub/**": true, "hub/app": true, "hub*/**": true,
			"hub/hub/**": false, "hub": false, "hubble/**": false, "*/app": false, "**": false,
		} {
			u.Allow = []string{text}
			if err := m.Check(u); (err != nil) != wantRefusal {
				t.Errorf("checking the allow pattern %s = %v, want a refusal: %t", text, err, wantRefusal)
			}
		}
	})
}

func TestStoredAmbiguousPatternIsReported(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		node := s.Leader()

		u, _ := node.Mirror().Upstreams().Named(hubName)
		u.Allow = []string{"hub/**"}
		body, err := json.Marshal(u)
		s.Must(err)

		document := fsm.Document{Kind: fsm.KindUpstream, Name: hubName, Body: body}
		_, err = node.Images().Log.Propose(t.Context(), admin(), fsm.PutDocument{Document: document, Overwrite: true})
		s.Must(err)

		// The stored ambiguous pattern must not prevent changes to the upstream's other settings.
		s.setUpstream(func(u *mirror.Upstream) { u.Limit = 1 << 30 })

		findings, err := client.Diagnose.Do(t.Context(), node.Control(), client.None{})
		s.Must(err)
		if !strings.Contains(fmt.Sprint(findings), "may allow too much") {
			t.Errorf("the findings of pier doctor = %v, want one saying that the pattern may allow too much", findings)
		}
	})
}

func TestPushToANewRepositoryGets503WhileTheUpstreamFails(t *testing.T) {
	for failure, want := range map[int]int{
		http.StatusBadGateway:      http.StatusServiceUnavailable,
		http.StatusTooManyRequests: http.StatusServiceUnavailable,
		http.StatusNotFound:        http.StatusAccepted,
	} {
		bubble.Run(t, http.StatusText(failure), func(t *testing.T) {
			s := start(t, 1, func(u *mirror.Upstream) { u.As = "" })
			s.hub.Fail(upstream.Status(failure))

			_, _, err := s.Leader().Want(want, "POST", "/v2/team/new/blobs/uploads/", nil)
			s.Must(err)
		})
	}
}

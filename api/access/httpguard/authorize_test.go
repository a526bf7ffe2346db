package httpguard

import (
	"errors"
	"net/http/httptest"
	"testing"
	"time"

	"pier/api/request"
	"pier/fsm"
	"pier/images/propose"
)

// Authorizing a call on the control socket doesn't read the permissions. Otherwise an import of many users would
// rebuild the permission snapshot for each user.
func TestOperatorNeedsNoSnapshot(t *testing.T) {
	x, r := request.New(httptest.NewRecorder(), httptest.NewRequest("POST", "/", nil), time.Minute, true)
	// This Control has no state, so Authorize would panic if it read the permissions.
	s, err := new(Control).Authorize(x, r, Permission{Need: Admin})
	if err != nil || !s.IsOperator() {
		t.Errorf("Authorize on the control socket = %+v, %v, want an operator's session", s, err)
	}
}

// A session can't change the state if it was never authorized, or only for reads.
func TestChangesNeedAPermission(t *testing.T) {
	for _, s := range []*Session{{}, {control: new(Control)}, {control: new(Control), needs: Permission{Need: Pull}}} {
		if _, err := s.Propose(t.Context(), fsm.DeletePrincipal{Name: "root"}); !errors.Is(err, errNoSession) {
			t.Errorf("Propose in the session %+v = %v, want errNoSession", s, err)
		}
	}
	if err := new(Session).Wait(t.Context(), propose.Latest); !errors.Is(err, errNoSession) {
		t.Errorf("Wait in an unauthorized session = %v, want errNoSession", err)
	}
}

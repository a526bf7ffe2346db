package apply

import (
	"errors"
	"testing"

	"pier/api/client"
)

func TestCallerStaysInTheAdminGroup(t *testing.T) {
	access := client.Access{Principals: []client.Principal{{Name: "alice", Kind: "user", Groups: []string{"ops"}}}}
	grants := []client.Grant{{Subject: "group:ops", Right: "admin", Pattern: "**"}}

	for _, who := range []caller{{subjects: []string{"alice", "group:ops"}}, {unknown: true}} {
		p := &planner{
			file:    File{Groups: []group{{Name: "dev", Members: []string{"alice"}}}},
			current: cluster{File: File{Groups: groupEntries(access), Grants: grants}, access: access},
			caller:  who,
		}
		if planned := p.groups(); len(planned) != 1 || planned[0].stage != stageCaller {
			t.Errorf("the plan that adds the caller %+v to a group = %v, want one change in the last stage", who, planned)
		}

		p.Prune = true
		if planned := p.groups(); !errors.Is(errors.Join(p.errs...), errOwnAdmin) {
			t.Errorf("the plan that removes the caller %+v from the admin group = %v, %v; want errOwnAdmin",
				who, planned, p.errs)
		}
	}
}

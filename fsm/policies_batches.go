package fsm

import "slices"

// EditPolicies changes several policies at once, so that no request ever meets a mixture of their old and new rules.
// Create it with NewEditPolicies.
//
// The command is refused with the errors of EditPolicy, with ErrPolicyLimit if it has more than MaxPolicyEdits edits,
// and with ErrCommandInvalid if two edits concern the same policy, or if a record is malformed.
type EditPolicies struct {
	Edits []EditScanPolicy
	// Records describes the edits for the audit log, in which each policy has a line of its own.
	Records []AuditRecord
}

// NewEditPolicies returns the command that makes the edits.
func NewEditPolicies(edits ...EditPolicy) EditPolicies {
	var cmd EditPolicies
	for _, edit := range edits {
		cmd.Edits = append(cmd.Edits, EditScanPolicy{Edit: edit, Scan: edit.Put.Policy.Scan})
	}
	return cmd
}

func (cmd EditPolicies) apply(c *change) (Result, error) {
	if len(cmd.Edits) > MaxPolicyEdits {
		return nil, ErrPolicyLimit
	}

	edits := make([]EditPolicy, len(cmd.Edits))
	keys := make(map[string]bool, len(edits))
	for i, edit := range cmd.Edits {
		edits[i] = edit.whole()
		keys[edits[i].Requested().Key()] = true
	}

	isMalformed := func(record AuditRecord) bool { return !record.isValid() }
	if len(keys) < len(edits) || slices.ContainsFunc(cmd.Records, isMalformed) {
		return nil, ErrCommandInvalid
	}

	if _, err := c.editPolicies(edits); err != nil {
		return nil, err
	}

	for _, record := range cmd.Records {
		c.putAuditRecord(record)
	}
	return Done{}, nil
}

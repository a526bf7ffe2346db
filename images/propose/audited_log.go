package propose

import (
	"context"
	"errors"

	"pier/fsm"
	"pier/internal/model"
)

// AuditTrail supplies the audit record for the commands that one request proposes. Its methods must be safe for
// concurrent use.
type AuditTrail interface {
	// Record describes the request. It returns false if the request has ended.
	Record() (fsm.AuditRecord, bool)
	// Stored is called when the record has been committed together with a command.
	Stored(fsm.AuditRecord)
}

type auditTrailKey struct{}

// WithAuditTrail returns a context under which an AuditedLog attaches the trail's record to each command.
func WithAuditTrail(ctx context.Context, trail AuditTrail) context.Context {
	return context.WithValue(ctx, auditTrailKey{}, trail)
}

// AuditTrailOf returns the trail that WithAuditTrail has added to ctx, or nil.
func AuditTrailOf(ctx context.Context) AuditTrail {
	trail, _ := ctx.Value(auditTrailKey{}).(AuditTrail)
	return trail
}

// AuditedLog is a Log that puts a change and its audit record into the same log entry.
type AuditedLog struct{ Log }

// Propose is like Log.Propose, and returns the same errors. It proposes the command without a record if ctx has no
// AuditTrail. It also does so for a change of the members while the stored data is too old to have an audit log,
// because the migration of that data may wait for the removal of a dead member.
func (l AuditedLog) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	trail := AuditTrailOf(ctx)
	if trail == nil {
		return l.Log.Propose(ctx, cmd)
	}

	record, ok := trail.Record()
	if !ok {
		return l.Log.Propose(ctx, cmd)
	}

	result, err := l.Log.Propose(ctx, fsm.Audited{Record: record, Command: cmd})
	if errors.Is(err, model.ErrNeedsUpgrade) && fsm.TraitsOf(cmd).Has(fsm.Membership) {
		return l.Log.Propose(ctx, cmd)
	}
	if err != nil {
		return nil, err
	}

	trail.Stored(record)
	return result, nil
}

// StoreAuditRecord replicates the record of a change that isn't a command. It returns the errors of Log.Propose.
func (g *GuardedLog) StoreAuditRecord(ctx context.Context, record fsm.AuditRecord) error {
	_, err := g.log.Propose(ctx, fsm.Audited{Record: record})
	return err
}

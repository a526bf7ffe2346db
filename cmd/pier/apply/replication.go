package apply

import (
	"context"
	"errors"
	"fmt"

	"pier/api/client"
	"pier/internal/model"
)

// replication plans the change to the replication settings. Unlike the entries of other sections, these settings can
// only be updated, not added or pruned.
func (p *planner) replication(ctx context.Context) []Change {
	want := p.file.Replication
	if want == nil {
		return nil
	}

	status, err := query(ctx, p.client, client.GetStatus, client.None{})
	have := status.Settings
	if err == nil && have == nil {
		err = errors.New("the replication settings can't be changed until every node has started once")
	}

	if err := errors.Join(model.Replication(*want).Check(), err); err != nil {
		p.errs = append(p.errs, fmt.Errorf("replication: %w", err))
		return nil
	}

	if *want == *have {
		return nil
	}

	change := Change{Action: actionChange, Kind: "cluster", Name: "replication"}
	var request client.ReplicationRequest
	var changed model.ReplicationOptions

	if want.Replicas != have.Replicas {
		request.Replicas = &want.Replicas
		changed.Replicas = model.Given(want.Replicas)
		change.Details = append(change.Details, "replicas "+have.ReplicasText()+" → "+want.ReplicasText())
	}

	if want.WriteQuorum != have.WriteQuorum {
		request.WriteQuorum = &want.WriteQuorum
		changed.WriteQuorum = model.Given(want.WriteQuorum)
		change.Details = append(change.Details, "write_quorum "+have.WriteQuorumText()+" → "+want.WriteQuorumText())
	}

	if err := changed.CheckNodes(status.StoringNodes()); err != nil {
		p.errs = append(p.errs, fmt.Errorf("replication: %w", err))
		return nil
	}

	p.queue(&change, client.SetReplication, request)
	return []Change{change}
}

package apply

import (
	"context"
	"errors"
	"fmt"

	"pier/api/client"
	"pier/internal/model"
)

// readReplication returns the cluster's replication settings, or nil while each node follows its own flags.
func readReplication(ctx context.Context, c *client.Client) (*client.Replication, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()

	status, err := client.GetStatus.Do(ctx, c, client.None{})
	return status.Settings, err
}

// replication plans the section replication, which is a single entry that can't be added or pruned.
func (p *planner) replication(ctx context.Context) []Change {
	want := p.file.Replication
	if want == nil {
		return nil
	}

	have, err := readReplication(ctx, p.client)
	if err == nil && have == nil {
		err = errors.New("the cluster has no such settings until all its nodes have started with this version")
	}

	if err := errors.Join(model.Replication(*want).Check(), err); err != nil {
		p.faults = append(p.faults, fmt.Errorf("replication: %w", err))
		return nil
	}

	if *want == *have {
		return nil
	}

	change := Change{Action: actionChange, Kind: "cluster", Name: "replication"}
	var request client.ReplicationRequest
	if want.Replicas != have.Replicas {
		request.Replicas = &want.Replicas
		change.Details = append(change.Details, fmt.Sprintf("replicas %d → %d", have.Replicas, want.Replicas))
	}
	if want.WriteQuorum != have.WriteQuorum {
		request.WriteQuorum = &want.WriteQuorum
		change.Details = append(change.Details, fmt.Sprintf("write_quorum %d → %d", have.WriteQuorum, want.WriteQuorum))
	}

	queue(p, &change, client.SetReplication, request)
	return []Change{change}
}

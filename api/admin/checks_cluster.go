package admin

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/client"
	"pier/images"
	"pier/internal/model"
)

// compareClocks checks another node's clock. The time that it gave should be between asked and answered.
func compareClocks(other string, given, asked, answered time.Time) client.Finding {
	off := max(asked.Sub(given), given.Sub(answered), 0)
	if off <= clockWarning {
		return client.Fine("clock", "its clock agrees with that of "+other)
	}
	f := client.Warning("clock",
		client.Textf("its clock differs from that of %s by %s: tokens and certificates may be refused",
			other, off.Round(time.Second)),
		"synchronize both clocks (chrony, systemd-timesyncd)")
	if off > clockProblem {
		f.Level = client.LevelProblem
	}
	return f
}

func checkQuorum(ctx context.Context, s *access.Session) client.Finding {
	switch err := s.Wait(ctx, images.Latest); {
	case errors.Is(err, images.ErrBehind):
		return client.Warning("quorum", "a majority answers, but this node lags behind it",
			"see the findings about disks; a node that has just returned only needs time")
	case err != nil:
		return client.Problem("quorum",
			client.Textf("no majority answers: pushes wait, and tags may be old (%s)",
				apierr.OneLine(err.Error())),
			model.MajorityRemedy)
	}
	return client.Fine("quorum", "a majority of the nodes agrees")
}

func checkVersions(nodes []model.Node) client.Finding {
	var versions []string
	for _, n := range nodes {
		versions = append(versions, n.Version)
	}
	slices.Sort(versions)
	if versions = slices.Compact(versions); len(versions) > 1 {
		return client.Warning("versions",
			client.Textf("the nodes run different versions: %s", apierr.OneLine(strings.Join(versions, ", "))),
			"finish the upgrade; `pier cluster status` shows each node's version")
	}
	return client.Fine("versions", "all nodes run the same version")
}

// checkRotation returns nothing if the rotation's state is unknown: then checkQuorum reports the cause.
func (d Doctor) checkRotation(ctx context.Context, request string) []client.Finding {
	status, err := d.cluster.SecretStatus(ctx)
	if err != nil {
		d.node.Logger.Warn("can't get the state of the secret's rotation", "request", request, "err", err)
		return nil
	}
	return []client.Finding{rotationFinding(status)}
}

func rotationFinding(s client.SecretStatus) client.Finding {
	if len(s.Waiting) == 0 {
		return client.Fine("secret-rotation", "no rotation of the cluster's secret waits for a node")
	}
	return client.Warning("secret-rotation",
		client.Textf("the secret's rotation (step %s) waits for %s",
			s.Step, apierr.OneLine(strings.Join(s.Waiting, ", "))),
		"start those nodes or remove them; `pier cluster secret status` shows what each waits for")
}

// checkSilentMembers finds members that have not started since they joined. The state doesn't have them yet.
func checkSilentMembers(status client.Status, nodes []model.Node) []client.Finding {
	var out []client.Finding
	for _, m := range status.Nodes {
		if slices.ContainsFunc(nodes, func(n model.Node) bool { return string(n.ID) == m.ID }) {
			continue
		}
		f := client.Warning("reach",
			client.Textf("it joined but has not started since; the other nodes expect it at %s", m.Cluster),
			client.Textf("check that they reach it there (cluster-advertise); `pier cluster remove %s` removes it",
				m.ID))
		out = append(out, attributeTo(cmp.Or(m.Name, m.ID), []client.Finding{f})...)
	}
	return out
}

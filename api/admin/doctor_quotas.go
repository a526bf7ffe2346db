package admin

import (
	"slices"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/oci"
	"pier/internal/units"
)

// untaggedInQuota says how much of a quota the images take that the keep-untagged rule keeps.
type untaggedInQuota struct {
	bytes   int64
	largest oci.Repo // the repository that has the most
}

// checkRefusedPushes warns about the quotas that have refused a push on this node, and still have no space for it. The
// message is the same on all nodes, so that people see it once.
func (d Doctor) checkRefusedPushes() []client.Finding {
	refusing, _ := d.images.Gate.RefusingQuotas() // If the state can't be read, other checks report it.

	var findings []client.Finding
	for _, policy := range refusing {
		findings = append(findings, client.Warning(client.QuotaCheck.With(policy.Key()),
			client.Textf("the quota of %s has refused a push that doesn't fit in its %s",
				policy.Pattern, units.FormatSize(policy.Quota)),
			"raise the quota, or delete images and run `pier storage gc --now`; "+
				"add --untagged to remove replaced images too"))
	}
	return findings
}

// checkQuotas warns about the quotas that are filling up, if untagged images hold a large part of them.
func (d Doctor) checkQuotas() []client.Finding {
	filling := d.fillingQuotas()
	if len(filling) == 0 {
		return nil
	}

	byKey := d.untagged.Get(func() map[string]untaggedInQuota {
		measured := make(map[string]untaggedInQuota)
		for _, policy := range filling {
			measured[policy.Key()] = d.measureUntagged(policy.Policy)
		}
		return measured
	})

	var findings []client.Finding
	for _, policy := range filling {
		untagged := byKey[policy.Key()]
		if !fsm.IsLargeShare(untagged.bytes, policy.Used) {
			continue
		}

		findings = append(findings, client.Warning(client.QuotaCheck.With(policy.Key()),
			client.Textf("the quota of %s is filling up, and untagged images hold %s of it: %s of %s are used",
				policy.Pattern, units.FormatSize(untagged.bytes), units.FormatSize(policy.Used), units.FormatSize(policy.Quota)),
			client.Textf("remove them with `pier storage gc --now --untagged %s` (`pier storage du` shows the other "+
				"repositories), and limit how long they stay with `pier policy set '%s' --keep-untagged 30d`",
				string(untagged.largest), policy.Pattern)))
	}
	return findings
}

// fillingQuotas returns the policies whose quotas are filling up. Their usage leaves out mirrored images, which don't
// count against pushes.
func (d Doctor) fillingQuotas() []fsm.PolicyUse {
	policies, _ := d.state.Policies() // If the state can't be read, other checks report it.

	for i, policy := range policies {
		mirrored, _ := d.state.MirroredUsage(policy.Key())
		policies[i].Used -= mirrored
	}

	return slices.DeleteFunc(policies, func(policy fsm.PolicyUse) bool {
		return !fsm.IsFillingUp(policy.Used, policy.Quota)
	})
}

// measureUntagged reads all repositories of a policy that have changed.
func (d Doctor) measureUntagged(policy fsm.Policy) untaggedInQuota {
	var total untaggedInQuota
	var most int64

	for repo, err := range d.state.RepositoriesOf(policy.Pattern) {
		if err != nil {
			break
		}
		if !policy.Matches(repo) {
			continue
		}

		amounts, _ := d.state.Reclaimable(repo)
		size := fsm.SumUnused(amounts, true).Untagged

		total.bytes += size
		if size > most {
			most = size
			total.largest = repo
		}
	}
	return total
}

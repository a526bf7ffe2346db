package admin

import (
	"context"
	"strconv"
	"time"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/images"
	"pier/internal/shell"
)

// check finds the policies that require a missing signer, and those that have no effect because everyone may push.
func (ss signers) check(control *httpguard.Control) []client.Finding {
	snapshot, err := control.Snapshot()
	isOpen := err == nil && !snapshot.Permissions.On()
	policies, _ := ss.state.Policies() // If the state can't be read, other checks report it.

	var findings []client.Finding
	for _, policy := range policies {
		if len(policy.Signers) == 0 {
			continue
		}

		check := client.SignersCheck.With(policy.Key())
		unknown, _ := ss.images.Signers.Unknown(policy.Signers)

		switch {
		case len(unknown) > 0:
			findings = append(findings, client.Critical(check,
				client.Textf("the policy of %s refuses all pulls, since its signer %s doesn't exist",
					policy.Pattern, unknown[0]),
				"add the signer with `pier policy signer add`, or change the policy"))
		case isOpen:
			findings = append(findings, client.Warning(check,
				client.Textf("the policy of %s blocks unsigned images only for container runtimes, "+
					"since everyone may push", policy.Pattern),
				"turn access control on with `pier access enable`"))
		default:
			findings = append(findings, client.Fine(check, "all signers of the policy exist"))
		}
	}
	return findings
}

// check warns about in-use lists that their cluster or host has stopped updating.
func (u inUse) check() []client.Finding {
	lists, _ := images.InUseLists(u.state) // If the state can't be read, other checks report it.

	var findings []client.Finding
	for _, list := range lists {
		check := client.InUseCheck.With(list.Name)
		if !list.IsOld(u.access.Now()) {
			findings = append(findings, client.Fine(check, "the list was updated within the last day"))
			continue
		}

		since := list.Reported.Format(time.DateOnly)
		findings = append(findings, client.Warning(check,
			client.Textf("%s has not reported its images since %s; newer ones are not protected", list.Name, since),
			client.Textf("repair the job that runs `pier image in-use set`, or remove the list with `pier image in-use rm %s`",
				shell.Quote(list.Name))))
	}
	return findings
}

// maxScanAge is how old the newest scan may be before doctor warns about it. It allows for weekly scans.
const maxScanAge = 8 * 24 * time.Hour

// checkScans warns if scans have stopped or are failing. It is silent on a registry that doesn't use `pier scan run`.
func (d Doctor) checkScans(ctx context.Context) []client.Finding {
	tally, err := d.overview.Monitor(ctx)
	if err != nil || !tally.UsesScanner() {
		return nil
	}

	isOverdue := time.Since(tally.LastScan) > maxScanAge

	switch {
	case isOverdue && tally.Counting > 0:
		return []client.Finding{client.Fine(client.ScansCheck, "this node is still counting the scan reports")}
	case isOverdue && !tally.LastScan.IsZero():
		return []client.Finding{client.Warning(client.ScansCheck,
			client.Textf("the last successful scan was made at %s", tally.LastScan.UTC().Format(time.RFC3339)),
			"check that `pier scan run` is still running, and read its log")}
	case tally.Failed > 0:
		return []client.Finding{client.Warning(client.ScansCheck,
			client.Textf("images whose last scan failed: %s", strconv.Itoa(tally.Failed)),
			"read the errors on the Security page, or in the log of `pier scan run`")}
	}
	return []client.Finding{client.Fine(client.ScansCheck, "there is a recent scan")}
}

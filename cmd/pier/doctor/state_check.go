package doctor

import (
	"path/filepath"

	"pier/api/client"
	"pier/internal/boltfile"
	"pier/internal/model"
)

// checkStateVerified reports a state that is damaged, halted, disputed or still being checked, and a past repair.
func (d *Doctor) checkStateVerified() client.Finding {
	const check = client.StateCheck

	switch {
	case d.State.Damage() != nil:
		return client.Problem(check, "the state is damaged, and has not been repaired from an intact node yet",
			model.DamagedStateRunbook)
	case d.State.Halted() != nil:
		return client.Problem(check, "the node can't apply a log entry, and only serves pulls", model.HaltedStateRunbook)
	case d.State.Dispute() != nil:
		return client.Problem(check, "the nodes' states differ and no majority agrees, so cleanup and backups are paused",
			model.DamagedStateRunbook)
	case !d.State.Checked():
		return client.Fine(check, "the state file is being checked; backups and cleanup wait for the result")
	}

	damagedFiles := filepath.Join(d.Config.DataDir, "*.db*"+boltfile.DamagedSuffix)
	if found, _ := filepath.Glob(damagedFiles); len(found) == 0 {
		return client.Finding{}
	}

	return client.Warning(check, "the state or the Raft log was damaged, and has been replaced",
		client.Textf("check this machine's disk and memory, then delete %s", damagedFiles))
}

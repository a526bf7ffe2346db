package admin

import (
	"time"

	"pier/api/client"
)

// maxBackupAge is the age at which doctor warns of the last backup. Weekly backups stay below it.
const maxBackupAge = 8 * 24 * time.Hour

// checkBackup returns nothing for a cluster that has never had a backup: it may be a mirror or a trial.
func (d Doctor) checkBackup() []client.Finding {
	at := d.state.LastBackup()
	switch {
	case at.IsZero():
		return nil
	case time.Since(at) > maxBackupAge:
		return []client.Finding{client.Warning("backup",
			client.Textf("the last complete backup was made at %s", at.Format(time.RFC3339)),
			"run `pier backup`, and see why its timer or job fails")}
	}
	return []client.Finding{client.Fine("backup", "there is a recent backup")}
}

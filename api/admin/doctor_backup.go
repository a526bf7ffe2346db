package admin

import (
	"time"

	"pier/api/client"
)

// maxBackupAge is how old the last backup may be before doctor warns about it. It allows for weekly backups.
const maxBackupAge = 8 * 24 * time.Hour

// checkBackup warns if the last backup is too old. It reports nothing for a cluster that has never been backed up,
// since such a cluster may be just a pull-through cache or a trial installation.
func (d Doctor) checkBackup() []client.Finding {
	lastBackup := d.state.LastBackup()
	if lastBackup.IsZero() {
		return nil
	}

	if time.Since(lastBackup) > maxBackupAge {
		return []client.Finding{client.Warning("backup",
			client.Textf("the last complete backup was made at %s", lastBackup.Format(time.RFC3339)),
			"run `pier backup create`, and find out why the scheduled backup is failing")}
	}
	return []client.Finding{client.Fine("backup", "there is a recent backup")}
}

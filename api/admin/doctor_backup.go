package admin

import (
	"time"

	"pier/api/client"
)

// maxBackupAge is how old the last backup may be before doctor warns about it. It allows for weekly backups.
const maxBackupAge = 8 * 24 * time.Hour

// checkBackup warns if the last backup is too old, or if the first one is missing.
func (d Doctor) checkBackup() []client.Finding {
	lastBackup := d.state.LastBackup()
	if lastBackup.IsZero() {
		return d.checkFirstBackup()
	}

	if time.Since(lastBackup) > maxBackupAge {
		return []client.Finding{client.Warning(client.BackupCheck,
			client.Textf("the last complete backup was made at %s", lastBackup.Format(time.RFC3339)),
			"run `pier backup create`, and find out why the scheduled backup fails or shares a disk with the data")}
	}
	return []client.Finding{client.Fine(client.BackupCheck, "there is a recent backup")}
}

// checkFirstBackup warns if a cluster without a backup has something to lose. A registry without accounts counts as a
// trial, and a cache can fetch its images again. If the state can't be read, other checks report that.
func (d Doctor) checkFirstBackup() []client.Finding {
	access, err := d.state.Access()
	if err != nil || !access.HasRules() {
		return nil
	}

	bucket, err := d.state.BucketProgress()
	hasSnapshot := bucket.Snapshot.Time != 0
	if err != nil || hasSnapshot {
		return nil
	}

	hasOwnImages, err := d.state.HasOwnImages()
	if err != nil || !hasOwnImages {
		return nil
	}

	return []client.Finding{client.Warning(client.BackupCheck, "this cluster has never been backed up",
		"schedule a nightly backup to another disk or to S3, as `pier backup create --help` explains")}
}

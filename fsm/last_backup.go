package fsm

import "time"

// SettingLastBackup is the cluster setting that records when the last complete backup finished, in RFC 3339 format.
const SettingLastBackup = "last_backup"

// LastBackup returns when the last complete backup finished. It returns the zero time if there has been no backup, or
// if the state can't be read.
func (s *State) LastBackup() time.Time {
	text, _ := s.Setting(SettingLastBackup)
	at, _ := time.Parse(time.RFC3339, text)
	return at
}

package fsm

import "time"

// SettingLastBackup is the time at which the last complete backup has ended, in the format of RFC 3339.
const SettingLastBackup = "last_backup"

// LastBackup returns SettingLastBackup, or zero if there was no backup or the state can't be read.
func (s *State) LastBackup() time.Time {
	text, _ := s.Setting(SettingLastBackup)
	at, _ := time.Parse(time.RFC3339, text)
	return at
}

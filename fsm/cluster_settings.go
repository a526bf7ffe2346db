package fsm

import (
	"time"

	bolt "go.etcd.io/bbolt"
)

// SetSetting changes a cluster setting, or removes the setting if Value is empty. The command is refused with
// ErrIDInvalid if it would set SettingAccess to anything other than AccessOn or AccessOpen.
type SetSetting struct {
	Key, Value string
}

func (cmd SetSetting) apply(c *change) (Result, error) {
	if err := checkID(cmd.Key); err != nil {
		return nil, err
	}
	if cmd.Key == SettingAccess && cmd.Value != AccessOn && cmd.Value != AccessOpen {
		return nil, ErrIDInvalid
	}

	k := []byte(cmd.Key)
	switch {
	case cmd.Key == SettingClusterID && c.has(tableSettings, k):
		// The cluster's ID never changes once it is set.
	case cmd.Value == "":
		c.del(tableSettings, k)
	default:
		c.put(tableSettings, k, []byte(cmd.Value))
	}

	if cmd.Key == SettingAccess {
		c.bumpAccessVersion()
	}

	return Done{}, nil
}

// Setting returns the value of a cluster setting, or "" if it isn't set. It fails only if the state can't be read.
func (s *State) Setting(name string) (string, error) {
	return s.query(func(tx *bolt.Tx) (string, error) {
		return string(tx.Bucket(tableSettings).Get([]byte(name))), nil
	})
}

// Settings returns all cluster settings, keyed by name. It fails only if the state can't be read.
func (s *State) Settings() (map[string]string, error) {
	return s.query(func(tx *bolt.Tx) (map[string]string, error) {
		settings := map[string]string{}
		err := tx.Bucket(tableSettings).ForEach(func(name, value []byte) error {
			settings[string(name)] = string(value)
			return nil
		})

		return settings, err
	})
}

// SettingLastBackup is the cluster setting that records when the last complete backup finished, in RFC 3339 format.
const SettingLastBackup = "last_backup"

// LastBackup returns when the last complete backup finished. It returns the zero time if there has been no backup, or
// if the state can't be read.
func (s *State) LastBackup() time.Time {
	text, _ := s.Setting(SettingLastBackup)
	at, _ := time.Parse(time.RFC3339, text)
	return at
}

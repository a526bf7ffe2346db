package fsm

import bolt "go.etcd.io/bbolt"

var settingCommands = numbered{21: SetSetting{}}

// SetSetting changes a setting of the cluster. An empty value removes it. It is refused with ErrIDInvalid if the value
// for SettingAccess is neither AccessOn nor AccessOpen.
type SetSetting struct {
	Key, Value string
}

func (s SetSetting) apply(c *change) (Answer, error) {
	if err := checkID(s.Key); err != nil {
		return nil, err
	}
	if s.Key == SettingAccess && s.Value != AccessOn && s.Value != AccessOpen {
		return nil, ErrIDInvalid
	}
	switch {
	case s.Key == SettingClusterID && c.has(bucketSettings, []byte(s.Key)):
	case s.Value == "":
		c.del(bucketSettings, []byte(s.Key))
	default:
		c.put(bucketSettings, []byte(s.Key), []byte(s.Value))
	}
	if s.Key == SettingAccess {
		c.bumpAccessVersion()
	}
	return Done{}, nil
}

// Setting returns a setting of the cluster, or "" if it isn't set.
func (s *State) Setting(name string) (string, error) {
	return query(s, func(tx *bolt.Tx) (string, error) {
		return string(tx.Bucket(bucketSettings).Get([]byte(name))), nil
	})
}

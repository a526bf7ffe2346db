package fsm

import (
	"slices"

	bolt "go.etcd.io/bbolt"
)

const (
	maxHold   = 24     // most hours that one Hold may ask for
	maxBackup = 7 * 24 // most hours with renewals, so that an endless backup doesn't fill the disks
	maxHolds  = 100
	// maxRenewal is how long a hold lasts without a renewal, in ms. Without this limit, a backup that was killed would
	// stop sweeps from freeing space for hours.
	maxRenewal = 10 * minute
	maxHoldID  = 64 // bytes
)

// hold says that sweeps must remove nothing before the hour End, because a backup has been running since the hour
// Begin.
type hold struct {
	Backup     string
	End, Begin uint32
	Renewed    uint64 // ms since 1970
}

var holdCommands = numbered{13: Hold{}}

// Hold stops sweeps from removing anything while a backup runs, for at most Hours. Each backup has its own hold, and
// renews it by repeating the command. The hold ends with a Hold of 0 hours, or ten minutes after the last renewal. It
// is refused with ErrCommandInvalid if Hours or Backup is too large, or if there are too many holds.
type Hold struct {
	Hours  uint32
	Backup string // any ID
}

func (h Hold) apply(c *change) (Answer, error) {
	var all []hold
	c.getRecord(bucketMeta, keyHolds, &all)
	begin := c.hour
	if i := slices.IndexFunc(all, func(old hold) bool { return old.Backup == h.Backup }); i >= 0 {
		begin = all[i].Begin
	}
	all = slices.DeleteFunc(all, func(old hold) bool { return old.Backup == h.Backup || old.End <= c.hour })
	if h.Hours > maxHold || len(h.Backup) > maxHoldID || len(all) == maxHolds {
		return nil, ErrCommandInvalid
	}
	if h.Hours > 0 {
		all = append(all, hold{h.Backup, c.hour + h.Hours, begin, c.now})
	}
	c.putRecord(bucketMeta, keyHolds, all)
	return Done{}, nil
}

// isHeld reports whether a backup's hold is active, given the state's current hour and time.
func isHeld(tx *bolt.Tx, hour uint32, now uint64) bool {
	all, _, err := read[[]hold](tx, bucketMeta, keyHolds)
	return err != nil || slices.ContainsFunc(all, func(h hold) bool {
		return hour < min(h.End, h.Begin+maxBackup) && now < h.Renewed+maxRenewal
	})
}

// IsHeld reports whether a backup runs. Meanwhile no node removes the files of blobs.
func (s *State) IsHeld() (bool, error) {
	return query(s, func(tx *bolt.Tx) (bool, error) {
		return isHeld(tx, uint32(readNumber(tx, keyHour)), readNumber(tx, keyTime)), nil
	})
}

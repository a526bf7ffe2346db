package fsm

import (
	"slices"

	bolt "go.etcd.io/bbolt"
)

const (
	// maxHold is the longest duration that one Hold command may request, in hours.
	maxHold = 24
	// maxBackup is how many hours a hold can last with renewals, so that a backup that never ends can't fill the disks.
	maxBackup = 7 * 24
	// maxHolds is how many backups can pause garbage collection at the same time.
	maxHolds = 100
	// maxRenewal is how long a hold lasts without being renewed, in milliseconds. Without this limit, a backup that was
	// killed would block garbage collection for hours.
	maxRenewal = 10 * minute
	// maxHoldID is the maximum length of a backup's ID, in bytes.
	maxHoldID = 64
)

// hold is the stored record with which a running backup pauses garbage collection.
type hold struct {
	Backup  string
	End     uint32 // cluster hour in which the hold expires
	Begin   uint32 // cluster hour in which the backup started
	Renewed uint64 // time of the last renewal, in Unix milliseconds
}

// Hold pauses garbage collection while a backup is running. Each backup has its own pause, called a hold, which lapses
// unless the backup repeats the command within ten minutes. The command is refused with ErrCommandInvalid if a field
// exceeds its limit, or if there are too many holds.
type Hold struct {
	// Hours is the longest time that the hold may last, at most 24. A value of 0 releases the hold.
	Hours uint32
	// Backup identifies the backup. It can be any string of up to 64 bytes.
	Backup string
}

func (cmd Hold) apply(c *change) (Result, error) {
	var holds []hold
	c.getRecord(tableMeta, keyHolds, &holds)

	isSameBackup := func(h hold) bool { return h.Backup == cmd.Backup }
	begin := c.hour
	if i := slices.IndexFunc(holds, isSameBackup); i >= 0 {
		begin = holds[i].Begin
	}

	holds = slices.DeleteFunc(holds, func(h hold) bool { return isSameBackup(h) || h.End <= c.hour })
	if cmd.Hours > maxHold || len(cmd.Backup) > maxHoldID || len(holds) == maxHolds {
		return nil, ErrCommandInvalid
	}

	if cmd.Hours > 0 {
		holds = append(holds, hold{Backup: cmd.Backup, End: c.hour + cmd.Hours, Begin: begin, Renewed: c.now})
	}
	c.putRecord(tableMeta, keyHolds, holds)

	return Done{}, nil
}

// isHeld reports whether a backup is pausing garbage collection at the given cluster hour and time. To be safe, it also
// returns true if the holds can't be decoded.
func isHeld(tx *bolt.Tx, hour uint32, now uint64) bool {
	holds, _, err := read[[]hold](tx, tableMeta, keyHolds)
	if err != nil {
		return true
	}

	return slices.ContainsFunc(holds, func(h hold) bool {
		return hour < min(h.End, h.Begin+maxBackup) && now < h.Renewed+maxRenewal
	})
}

// IsHeld reports whether a running backup has paused garbage collection, in which case nodes don't delete blob files.
// It fails only if the state can't be read.
func (s *State) IsHeld() (bool, error) {
	return s.query(func(tx *bolt.Tx) (bool, error) {
		return isHeld(tx, readHour(tx), readNumber(tx, keyTime)), nil
	})
}

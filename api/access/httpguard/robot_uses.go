package httpguard

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"pier/api/access/auth"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/wait"
)

const (
	// useResolution is the precision of a robot's last use. A node notes each robot at most once in this interval.
	useResolution = 10 * time.Minute
	// useReportInterval is how long a node collects uses before it replicates them together.
	useReportInterval = 10 * time.Second
	// useBatch limits how many uses one command contains.
	useBatch = 1000
)

// RobotUses tracks when each robot last authenticated. Requests only make a note in memory, so they never wait for the
// Raft log. It is safe for concurrent use.
type RobotUses struct {
	state *fsm.State
	log   *propose.GuardedLog
	now   func() time.Time

	mu    sync.Mutex
	notes map[robotVersion]useNote
}

// robotVersion identifies one version of a robot's account; see auth.Principal.Generation.
type robotVersion struct {
	name       string
	generation uint64
}

type useNote struct {
	at       time.Time
	reported bool
}

func (n useNote) isRecent(now time.Time) bool { return now.Sub(n.at).Abs() < useResolution }

// note remembers that a caller has authenticated, if it is a robot.
func (u *RobotUses) note(caller auth.Caller) {
	if caller.Kind != auth.KindRobot {
		return
	}

	robot := robotVersion{name: caller.Name, generation: caller.Generation}
	now := u.now()

	u.mu.Lock()
	defer u.mu.Unlock()

	if !u.notes[robot].isRecent(now) {
		u.notes[robot] = useNote{at: now}
	}
}

// Run reports the noted uses regularly until ctx ends. It always returns nil.
func (u *RobotUses) Run(ctx context.Context) error {
	for wait.Sleep(ctx, useReportInterval) == nil {
		_ = u.Report(ctx) // Without a quorum, or during an upgrade, the uses wait for a later round.
	}
	return nil
}

// Report writes the noted uses to the replicated state. It returns the errors of propose.Log.Propose, and then keeps
// the uses for the next call.
func (u *RobotUses) Report(ctx context.Context) error {
	for batch := range slices.Chunk(u.unreported(), useBatch) {
		if err := u.log.RecordRobotUses(ctx, batch); err != nil {
			return err
		}
		u.markReported(batch)
	}
	return nil
}

// unreported returns the uses that the replicated state lacks, and forgets the notes that are no longer needed.
func (u *RobotUses) unreported() []fsm.RobotUse {
	now := u.now()

	u.mu.Lock()
	defer u.mu.Unlock()

	maps.DeleteFunc(u.notes, func(_ robotVersion, note useNote) bool { return note.reported && !note.isRecent(now) })

	var uses []fsm.RobotUse
	for robot, note := range u.notes {
		if !note.reported {
			uses = append(uses, fsm.RobotUse{Name: robot.name, Generation: robot.generation, At: uint64(note.at.UnixMilli())})
		}
	}
	return uses
}

func (u *RobotUses) markReported(uses []fsm.RobotUse) {
	u.mu.Lock()
	defer u.mu.Unlock()

	for _, use := range uses {
		robot := robotVersion{name: use.Name, generation: use.Generation}

		// A newer note may have replaced the reported one in the meantime.
		if note := u.notes[robot]; uint64(note.at.UnixMilli()) == use.At {
			u.notes[robot] = useNote{at: note.at, reported: true}
		}
	}
}

// Last maps the names of robots to their last use, including the uses that this node hasn't reported yet. accounts
// must be the current accounts. Last fails only if the state can't be read.
func (u *RobotUses) Last(accounts []fsm.Principal) (map[string]time.Time, error) {
	last, err := u.state.RobotUses()
	if err != nil {
		return nil, err
	}

	u.mu.Lock()
	defer u.mu.Unlock()

	for _, account := range accounts {
		note := u.notes[robotVersion{name: account.Name, generation: account.Generation}]
		if note.at.After(last[account.Name]) {
			last[account.Name] = fsm.FromMillis(note.at.UnixMilli())
		}
	}
	return last, nil
}

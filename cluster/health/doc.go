// Package health decides what a cluster's members say about the cluster: whether it is healthy, how many failures it
// tolerates, whether a node may stop, and which members should vote. Package cluster gathers the facts, and acts on the
// decisions.
//
// Each decision has one entry point:
//
//   - [Status.Summarize] (status.go) derives the health and the fault tolerance from the members' reports.
//   - [Status.CheckPushesWithout] and [Status.After] (departure.go) say what a stop or a removal would break.
//   - [NextAction] (voters.go) chooses the leader's next change to the members.
//   - The methods in catch_up.go say whether a restarted node is ready for the next restart.
//
// Start reading at scenario in tolerance.go, the model of a cluster from which the first two derive their answers.
//
// # Invariants
//
//   - The package does no I/O, and never reads the clock.
//   - A doubt about a node uses up fault tolerance and forbids stops, but never makes the status report an outage.
//   - A drained or stopping node counts as stopped when another node asks to stop.
//   - Failures alone never reduce the number of voters.
package health

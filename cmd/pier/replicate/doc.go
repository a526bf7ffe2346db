// Package replicate implements `pier export URL --follow`, which keeps another registry current. It is an ordinary
// client, so the cluster stores neither the destination's credentials nor any progress.
//
// Start with follow.go, which reads events and starts the copies. queue.go decides what is due, and
// transfer.Replicator does the copying.
//
// Invariants:
//   - An event only says which image to look at. Each attempt copies the current state, so no attempt can get stuck on
//     content that has been replaced or deleted.
//   - All selected images are compared at the start, after a gap in the events, and at regular intervals. A restart or
//     a lost event therefore only delays an image.
//   - One attempt at a time works on a repository, so an older state of a tag can't overtake a newer one.
//   - Work leaves the queue only once it has succeeded, or if a signature policy holds its image back.
package replicate

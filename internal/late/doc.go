// Package late keeps a change from taking effect after it is no longer wanted. A pause or a network cut can hold up a
// request for so long that its client repeats it elsewhere and goes on. The first request would then undo newer work.
//
// Whoever begins a change attaches a Check to its context, with WithCheck. For a client's request, the check asks
// whether the client is still waiting. Package cluster calls Confirm just before each attempt to commit a command, and
// again if the command reaches the leader late. So the checks apply to every command, whichever code proposes it.
package late

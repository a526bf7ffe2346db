// Package ports reserves ports of 127.0.0.1 for tests. A test keeps its ports while a node that uses them is down, and
// no other test gets them, in this process or another. Finding a free port and using it later isn't enough, since two
// tests may find the same one.
//
// The package knows nothing of Pier. Programs that can listen on port 0 and keep the port that they get don't need it.
package ports

// Command pier runs and administers a clustered container registry.
//
// Each command has a file here, which parses and checks the command line. Package node runs nodes, and package
// api/client talks to them. Only main ends the process.
//
// The commands dial and listen as they do for users, so their tests use real sockets and the real clock.
package main

// Command pier runs and administers a highly available container registry.
//
// This package is only the command line: it parses flags and arguments, prompts the user, and prints results. Package
// node runs a node, and package api/client calls a node's admin API.
//
// Start with newRoot in main.go, which lists all commands. Most of them are in a file of the same name, and du.go is a
// short example. The shared code is in control.go, which selects the node to talk to, and makes the API calls.
//
// Only the main function exits the process. A command that needs a specific exit code returns an exitError.
//
// The tests run the commands as a user would, with real sockets and the real clock. Most are scripts in
// testdata/script.
package main

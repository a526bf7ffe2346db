// Command pier runs and administers a highly available container registry.
//
// This package handles signals, lists the commands in newRoot, and is the only one that exits the process. The commands
// are in commands/NOUN/VERB.go, and package cli has what they share. All of these only parse flags and arguments,
// prompt the user, and print results. Package node runs a node, and package api/client calls a node's admin API.
//
// The tests run the commands as a user would, with real sockets and the real clock. Most are scripts in
// testdata/script, and script_runner_test.go explains how their commands run.
package main

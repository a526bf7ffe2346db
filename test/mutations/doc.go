// Command mutations checks that the packages which decide without I/O test their rules themselves. It lets gremlins
// change one operator at a time, and counts how many of these mutants fail the package's own tests.
//
//	make test-mutations                          # all packages, which takes about 20 minutes
//	make test-mutations ARGS=images/retention    # one package
//
// A package's score is the share of the mutants that its tests kill. The score leaves out the mutants that don't
// compile, those that packages.go lists as equivalent, and those that gremlins doesn't run because it finds them not
// covered. The last group includes all constants and the conditions of case clauses, which Go's coverage doesn't
// record. The suite fails if a score falls, if more mutants aren't covered, or if a listed mutant no longer survives.
//
// The output shows each surviving mutant as its changed line. Add a test for the rule that the change breaks. If it
// breaks none, simplify the code, or else list the mutant with a reason.
//
// Start reading in packages.go. The script wrapper/go decides what counts as a kill.
package main

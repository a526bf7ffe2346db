// Package doctor diagnoses problems on a single node, and suggests a remedy for each.
//
// Start with Doctor.Examine, which checks a running node, and with Fsck, which checks the files of a stopped one. The
// checks that compare several nodes are in package api/admin, which also collects the findings of all nodes.
package doctor

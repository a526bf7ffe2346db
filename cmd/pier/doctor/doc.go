// Package doctor has the checks of one node: Doctor those of a running node, and Fsck those of a stopped one. Each
// problem comes with a remedy. The checks that compare nodes are in api/admin, which collects all findings.
package doctor

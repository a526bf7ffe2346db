// Package golden pins the formats that outlive a process or travel between nodes, so that renaming a Go field can't
// break an upgrade. The golden files are in testdata/formats of the package under test. Start with [JSON].
//
// If a golden file is missing, the test writes it and fails once, so that you review and commit it. An existing file is
// never overwritten. To pin fields that were added since, make sure that the test passes, delete the file, and run the
// test again.
//
// [Grows] pins the names that users rely on, such as flags, in a file that may only grow.
package golden

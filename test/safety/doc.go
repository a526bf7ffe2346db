// Package safety tests that what Pier says about safety is true: the status, the approval of a stop or a removal, the
// restart probe, and the replication settings that they rest on. Each test builds one dangerous situation on purpose.
// Package simulation looks for others at random.
package safety

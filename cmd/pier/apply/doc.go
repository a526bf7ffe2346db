// Package apply implements `pier apply`, which makes the configuration of a cluster match a YAML file. It is an
// ordinary client of the admin API.
//
// Parse reads a file, and Export creates one from a cluster. Start reading at Plan, which compares a file with the
// cluster and returns the changes to run. Each kind of entry, such as robots or webhooks, is described by a section.
// Each change has a stage, so that access is narrowed before it is widened. A file holds either the entries of one
// namespace or those of the administrators; see scope.go.
package apply

// Package api tests Pier's HTTP handlers with the fixture in test/kit/apitest. A file's prefix names the package that
// it tests: registry, admin, ui, audit, or guard for api/access/httpguard. Start reading in registry_blobs_test.go.
//
// The fixture imports those packages. Beside their internal tests, it would make Go compile every package in between
// once more for each of them.
//
// # Rules for images
//
// The files rules_*.go test that every rule about images holds on every path by which content enters or leaves Pier.
// Most of them run complete nodes.
//
// Start reading in rules_table_test.go, which has a row for each rule. A row either tests a path, or says why the rule
// doesn't apply to it. Each test runs twice, in new repositories. Without the rule, its action must succeed. With the
// rule, the action must get the expected refusal, leave the repositories unchanged, and receive nothing of the image.
//
// The words in the table are functions: rules_states_test.go has the initial states and the rules, and
// rules_actions_test.go has the actions. rules_test.go runs the table, with one node for each row. To run a single row:
//
//	go test ./test/integration/api -run TestEveryRuleHoldsOnEveryPath/quota
//
// The files pipeline_*.go test that a year of ordinary builds, scans and releases reaches none of Pier's limits, and
// measure whether it slows down the pulls of an old release. Start reading at runDay in pipeline_test.go. The test in
// pipeline_releases_test.go takes random steps instead, and checks what belongs to each image after every step.
package api

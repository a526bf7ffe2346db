// Package api tests Pier's HTTP handlers with the fixture in test/kit/apitest. A file's prefix names the package that
// it tests: registry, admin, ui, audit, or guard for api/access/httpguard. Start reading in registry_blobs_test.go.
//
// The fixture imports those packages. Beside their internal tests, it would make Go compile every package in between
// once more for each of them.
package api

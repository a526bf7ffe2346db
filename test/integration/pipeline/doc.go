// Package pipeline tests that a year of ordinary builds, scans and releases reaches none of Pier's limits, and measures
// whether it slows down the pulls of an old release. Start reading at runDay in pipeline_test.go.
//
// The test in releases_test.go takes random steps instead, and checks what belongs to each image after every step.
package pipeline

// Package bucket tests clusters of real nodes that keep their layers in an S3 bucket. Start reading in layers_test.go.
// The tests in rules_test.go follow the safety rules of images/bucket/DESIGN.md.
package bucket

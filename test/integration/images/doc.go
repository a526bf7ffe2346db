// Package images tests the rules for pushes, pulls, signatures, retention and garbage collection.
// It uses the package pier/images together with the layers above it.
//
// The files report_*.go test how stored vulnerability reports are combined and searched, and webhook_*.go test events
// and their delivery.
package images

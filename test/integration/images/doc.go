// Package images tests the rules for pushes, pulls, signatures, retention and garbage collection.
// It uses the package pier/images together with the layers above it.
package images

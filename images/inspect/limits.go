package inspect

// This file has the limits for the shape of an image. docs/reference/limits.md publishes them, and
// test/repo/limits_test.go compares the values. A push is refused beyond them, so that each image can be copied.
const (
	// MaxDepth is how many levels of nested indexes Pier follows when it inspects or copies an image.
	MaxDepth = 8
	// MaxManifests is how many manifests Pier copies for one image. A manifest counts once for each entry that lists it.
	MaxManifests = 20_000
)

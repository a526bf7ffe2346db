// Package image builds the blobs, manifests and indexes that tests push. It imports no other Pier package, so any test
// can use it. Start with [Manifest]:
//
//	config, layer := image.RandomConfig(), image.RandomLayer(1000)
//	manifest := image.Manifest{Config: config.Descriptor, Layers: image.Descriptors(layer)}.Build()
//	index := image.Index{Manifests: image.Descriptors(manifest)}.Build()
//
// The package validates nothing, so a test can refer to content that doesn't exist or give a wrong size. Write a JSON
// literal instead only if the exact bytes matter, as they do for parsers, malformed input and golden files.
package image

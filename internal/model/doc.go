// Package model defines the few types that all layers of Pier share, so that the packages fit together without
// adapters. Start with Node and Blob. UnavailableError is how every layer reports that the cluster can't serve a
// request at the moment.
//
// A type that only two packages need doesn't belong here, but in the lower of those two packages.
package model

// Package model has the few types that all floors of Pier share: a node, its ID, a blob, and the error of a cluster
// that can't answer. With them the packages fit together without adapters. A type that only two packages need belongs
// in the lower one of them.
package model

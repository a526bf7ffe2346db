// Package membership adds and removes the members of a cluster of real processes while clients push. Its test keeps a
// machine busy for a minute, so it has the build tag e2e.
package membership

// Package limits shares a node's resources fairly among its clients, so that no client can starve the others.
//
// Start reading at Pool, a weighted semaphore with a fair queue. The code that uses a Pool decides what its units are
// (requests, bytes, connections or uploads) and how callers are identified. Resources reports the memory and the file
// descriptors of the process, from which the sizes of the pools are derived.
//
// A Pool keeps these invariants:
//   - All callers together hold at most Size units, and no caller holds more than Share.
//   - Among the waiting callers, the one that would end up holding the fewest units is served first.
//   - A Holder (the request, connection or upload that holds units) is evicted only if a waiting request needs its
//     units, and only after it has been idle for Patience.
//
// This package imports no other package of Pier.
package limits

// Package logqueue buffers log output in memory, so that a slow or stuck log consumer can't block the process. Start
// reading at Queue, the package's only type.
//
// Writing to a Queue never blocks and never fails. Lines keep their order, and every line is either written or counted
// as lost.
package logqueue

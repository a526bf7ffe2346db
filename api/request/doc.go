// Package request tracks one HTTP request: its sender, its fields in the logs, and whether its client makes progress.
//
// Info is the ResponseWriter that all handlers of the API get. A client may take hours for a blob. But it must send or
// receive a minimum number of bytes within each period of a configured length, the idle time. A limits.Pool can end the
// request of a slow client. Transfers of blobs have a pool of their own.
// This package decides no permissions: package access does.
package request

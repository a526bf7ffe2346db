// Package request tracks an HTTP request while it is being served: who sent it, what the logs should say about it, and
// whether its client is making progress. It makes no decisions about permissions; package httpguard does that.
//
// Start reading at Info, which every handler of the API receives as its http.ResponseWriter.
//
// Requests have no overall timeout, because a large blob may take hours. Instead, a client must transfer a minimum
// number of bytes within each idle timeout (progress.go and writer.go). In addition, each request holds a permit from a
// limits.Pool, which can abort a slow client's request when others are waiting. Blob transfers have a pool of their own
// (pools.go).
package request

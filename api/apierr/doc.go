// Package apierr turns Go errors into HTTP error responses. Each response has a status, an OCI error code, and a
// message that tells the user what to do next.
//
// Start reading at From and at the table in responses.go, which covers the errors of the lower packages, such as fsm
// and blobsync. Handlers create their own errors with New. Every other error becomes status 500, and its details appear
// only in the log.
package apierr

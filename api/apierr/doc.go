// Package apierr turns errors into answers: an HTTP status, an OCI error code and a message that says what to do next.
//
// The table in responses.go has the errors of the packages that the API uses, such as fsm and blobsync; handlers create
// other refusals with New. All other errors are answered with 500 and no details: only the log has those.
package apierr

package request

import (
	"net/http"

	"pier/internal/outcome"
)

// Attempt says which work a request to the registry API is part of. The zero value is for all other requests.
type Attempt struct {
	Work    outcome.Work
	Subject outcome.Subject
	// Partial is true if the request skips the hard part of the work, as the opening of an upload does. Its failure
	// counts, but its success must not hide the failures of other requests.
	Partial bool
}

// IsCompletedBy reports whether a complete response with the given status shows that the work succeeds.
func (a Attempt) IsCompletedBy(status int) bool {
	isSuccess := status < http.StatusBadRequest && status != http.StatusNotModified
	return a.Work != "" && !a.Partial && isSuccess
}

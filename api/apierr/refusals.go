package apierr

import (
	"pier/images"
)

// fromRefusal returns the response to a request that breaks a rule about images or accounts.
func fromRefusal(refused *images.RequestError) *Error {
	switch refused.Reason {
	case images.NotFound:
		return New(404, NameUnknown, "%v", refused)
	case images.Conflict:
		return New(409, Conflict, "%v", refused)
	case images.Forbidden:
		return New(403, Denied, "%v", refused)
	case images.TooLarge:
		return New(413, Unsupported, "%v", refused)
	default:
		return New(400, Invalid, "%v", refused)
	}
}

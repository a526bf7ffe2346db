package apply

import (
	"cmp"
	"fmt"
	"time"

	"pier/internal/units"
)

// never is the expiry with which a file or a request removes a robot's time limit.
const never = "never"

// formatExpiry returns an expiry in UTC and in whole seconds, so that the texts sort like the times. It returns "" for
// a robot that never expires.
func formatExpiry(t time.Time) string {
	if t.IsZero() {
		return ""
	}

	return t.UTC().Format(time.RFC3339)
}

// planExpiry resolves the expiry of a file's entry, and checks it against the limits for owners if the file changes it.
func (p *planner) planExpiry(old, r *Robot) error {
	isOmitted := r.Expires == ""
	if err := r.resolveExpiry(old); err != nil {
		return err
	}

	if isOmitted || (old != nil && old.Expires == r.Expires) {
		return nil
	}
	return p.checkExpiry(r.Expires)
}

// resolveExpiry converts the expiry of a file's entry to the form of formatExpiry. old is nil for a new robot.
// Durations are refused, because each run would then extend the robot's lifetime.
func (r *Robot) resolveExpiry(old *Robot) error {
	switch {
	case r.Expires == "":
		if old != nil {
			r.Expires = old.Expires
		}
		return nil
	case units.IsUnlimited(r.Expires):
		r.Expires = ""
		return nil
	}

	expires, err := units.ParseEnd(r.Expires)
	if err != nil {
		return fmt.Errorf("expires: %w, or write never", err)
	}

	r.Expires = formatExpiry(expires)
	return nil
}

// earlierExpiry returns the earlier of two results of formatExpiry.
func earlierExpiry(a, b string) string {
	return min(cmp.Or(a, b), cmp.Or(b, a))
}

// isLockedOut reports whether the robot is disabled or has expired.
func (r Robot) isLockedOut() bool {
	hasExpired := r.Expires != "" && r.Expires <= formatExpiry(time.Now())
	return isTrue(r.Disabled) || hasExpired
}

package html

import (
	"net/http"
	"time"
)

// Event is an action that a caller performed or attempted. It may cover several requests.
type Event struct {
	Time          time.Time // of the last request
	Who           string    // the user, or the address of an unknown caller
	Repository    string
	Tags          []string
	Digest        string // if there is no tag
	Target        string // what an admin call changes, or the name that a failed login used
	Action        string // as in the audit log
	Status        int    // of HTTP
	Times         int    // how many requests were refused
	Address, Node string
}

// Activity is the page of the audit log.
type Activity struct {
	Only, Who, Repository string // filters
	Events                []Event
	Live                  bool   // the page loads new events by itself
	Older                 string // there may be more events before this time; empty at the end
	Unreachable           []string
}

func (Activity) page() string { return "activity" }

// Refused reports whether the requests failed.
func (e Event) Refused() bool { return e.Status >= http.StatusBadRequest }

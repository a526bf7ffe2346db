package html

import (
	"cmp"
	"net/http"
	"strings"
	"time"
)

// Event is an action that a caller performed or attempted. It may cover several requests.
type Event struct {
	// Sentence says in English what happened, with the placeholders `who`, `what`, `target` and `action`.
	Sentence      string
	Time          time.Time // of the last request
	Who           string    // the user, or the address of an unknown caller
	Repository    string
	Tags          []string
	Digest        string // if there is no tag
	Target        string // what an admin call changes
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

// Tried reports whether the event is a failed admin call. Its Sentence reads as if the
// call had succeeded, so the page writes "Refused:" in front of it.
func (e Event) Tried() bool {
	return e.Refused() && e.Status != http.StatusUnauthorized && strings.Contains(e.Action, " /")
}

// sentences say what a request did, by its action in the audit log.
var sentences = map[string]string{
	"PUT manifest":     "`who` pushed `what`",
	"DELETE manifest":  "`who` deleted `what`",
	"DELETE retention": "A retention policy deleted `what`",
	"DELETE blob":      "`who` deleted a layer of `what`",
	"GET manifest":     "`who` pulled `what`",
	"HEAD manifest":    "`who` pulled `what`",
	"GET blob":         "`who` pulled `what`",
	"HEAD blob":        "`who` pulled `what`",

	"POST /api/v1/tag/set":               "`who` moved `what` to another image",
	"POST /api/v1/images/delete":         "`who` deleted `what`",
	"POST /api/v1/repository/delete":     "`who` deleted all of `what`",
	"POST /api/v1/repository/rename":     "`who` renamed `target`",
	"POST /api/v1/repository/restore":    "`who` restored all of `what`",
	"POST /api/v1/collection/now":        "`who` freed the space of deleted images",
	"POST /api/v1/policy/set":            "`who` set the policy of `target`",
	"POST /api/v1/policy/remove":         "`who` removed the policy of `target`",
	"POST /api/v1/access/grant":          "`who` granted `target`",
	"POST /api/v1/access/revoke":         "`who` revoked `target`",
	"POST /api/v1/access/enable":         "`who` turned access control on",
	"POST /api/v1/access/disable":        "`who` turned access control off",
	"POST /api/v1/access/user/add":       "`who` added the user `target`",
	"POST /api/v1/access/robot/add":      "`who` added the robot `target`",
	"POST /api/v1/access/robot/rotate":   "`who` gave the robot `target` a new secret",
	"POST /api/v1/access/change":         "`who` changed `target`",
	"POST /api/v1/access/remove":         "`who` removed `target`",
	"POST /api/v1/access/provider/add":   "`who` added the provider `target`",
	"POST /api/v1/access/trust/add":      "`who` added the trust rule `target`",
	"POST /api/v1/access/token/revoke":   "`who` revoked the personal token `target`",
	"POST /api/v1/account/token/revoke":  "`who` revoked the personal token `target`",
	"POST /api/v1/account/token/add":     "`who` made the personal token `target`",
	"POST /api/v1/account/password":      "`who` chose a new password",
	"POST /api/v1/cluster/invite/revoke": "`who` revoked the invite `target`",
	"POST /api/v1/cluster/invite":        "`who` invited a node",
	"POST /api/v1/cluster/remove":        "`who` removed the node `target`",
	"POST /api/v1/cluster/drain":         "`who` drained the node `target`",
	"POST /api/v1/cluster/transfer":      "`who` made `target` the leader",
	"POST /api/v1/cluster/secret/rotate": "`who` replaced the cluster's secret",

	"refused name":     "`who` gave a wrong name or password",
	"refused password": "`who` gave a wrong password for `target`",
	"refused page":     "`who` could not open a page",
	"refused push":     "`who` could not push to `what`",
	"refused pull":     "`who` could not pull from `what`",
	"refused delete":   "`who` could not delete in `what`",
	"other":            "`who` called `action` `target`",
}

// SentenceOf returns the sentence for a request, by its action in the audit log and its status. Known says that a
// failed login used the name of an existing user.
func SentenceOf(action string, status int, known bool) string {
	method, object, _ := strings.Cut(action, " ")
	kind := "refused push"
	switch {
	case status == http.StatusUnauthorized && known:
		kind = "refused password"
	case status == http.StatusUnauthorized:
		kind = "refused name"
	case status < http.StatusBadRequest, strings.HasPrefix(object, "/"):
		return cmp.Or(sentences[action], sentences["other"])
	case object == "ui":
		kind = "refused page"
	case method == http.MethodGet || method == http.MethodHead:
		kind = "refused pull"
	case method == http.MethodDelete:
		kind = "refused delete"
	}
	return sentences[kind]
}

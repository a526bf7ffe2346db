// Package accounts implements the rules for users, robots, groups, grants, identity providers, trust rules and
// namespaces: which names and lifetimes are allowed, how many of each a team may have, who may change what, whose
// logins a change revokes, and what a former owner leaves behind. Start reading at [Accounts.AddRobot], which applies
// most of them.
//
// The package knows nothing about HTTP. Its caller authorizes a request first, and passes the result as a [Session].
// A request that breaks a rule results in an *images.RequestError, whose message is meant for the user. The other
// errors are those of the Session and of package fsm.
//
// A principal is a user or a robot. Groups and namespaces have no records: a group exists while something names it,
// and a grant of the owner permission creates a namespace.
package accounts

package model

// HeaderPushed is an optional header in the PUT request for a manifest that is copied from another registry. It holds
// the time, in RFC 3339 format, at which the tag was originally pushed, so that retention policies see the image's real
// age. See fsm.PutManifest for the restrictions on that time.
const HeaderPushed = "Pier-Pushed"

// HeaderRestored accompanies HeaderPushed if the tag comes from a backup, so that retention spares it for the undo
// period. Its value is "true".
const HeaderRestored = "Pier-Restored"

// HeaderInspect marks a request for a manifest as not being a pull, so that it doesn't change when the image was last
// used. Any value that isn't empty has this effect.
const HeaderInspect = "Pier-Inspect"

// HeaderPushing says with the value "true" that the sender of a HEAD request for a manifest will skip its push if the
// manifest exists. With "false", it says that the sender only looks the manifest up. A node also sets it on a
// GET that it relays, in place of the scopes of the client's token.
const HeaderPushing = "Pier-Pushing"

// HeaderPushAgain is in the response to a pusher's HEAD request for a tag, if the request has HeaderInspect and the
// tag's image needs another push. Other pushers get status 404 instead. Its value is "true".
const HeaderPushAgain = "Pier-Push-Again"

// HeaderSparse and HeaderKeep are optional headers in the PUT request for a manifest. With the value "true", they set
// the options of fsm.ImportManifest. HeaderKeep also needs the admin
// permission on the repository, so the response repeats HeaderKeep if that header was applied.
const (
	HeaderSparse = "Pier-Sparse"
	HeaderKeep   = "Pier-Keep"
)

// HeaderCause and HeaderFormerTag are optional headers in the PUT request for a manifest without a tag, and hold its
// Origin. They need the admin permission on the repository, so the response repeats HeaderCause if they were applied.
const (
	HeaderCause     = "Pier-Cause"
	HeaderFormerTag = "Pier-Former-Tag"
)

// HeaderCopy marks the push of a manifest as part of an import or a restore, so that the caller doesn't count as the
// author of an attachment. Its value is "true".
const HeaderCopy = "Pier-Copy"

// HeaderDirect asks a node to send a blob itself instead of redirecting to the bucket. Its value is "true".
const HeaderDirect = "Pier-Direct"

// HeaderMirrorPrefix is in the response to a ping of /v2/ that names a mirrored registry. It holds the prefix below
// which Pier stores that registry's repositories, or "/" if they keep their names. `pier setup` has no credentials, and
// learns the prefix this way.
const HeaderMirrorPrefix = "Pier-Mirror-Prefix"

// CheckAgent is the User-Agent header of `pier doctor --image`.
const CheckAgent = "pier-doctor"

// HeaderStale marks a response of the admin API, or a denial, that comes from a state that may be outdated. Its value
// is StaleNoQuorum, or StaleBehind if the node reaches a majority but hasn't caught up.
const HeaderStale = "Pier-Stale"

// StaleWarning begins the Warning header that marks such a response of the registry API. The reason follows.
const StaleWarning = "answered from this node's own state, which may be old: "

// These are the values of HeaderStale.
const (
	StaleNoQuorum = "no-quorum"
	StaleBehind   = "behind"
)

// HeaderRevocation lets a client of the admin API wait once for several changes that take access away. With the value
// RevocationPending, a request asks the node not to wait for the other nodes. If the call has taken access away, the
// response has the same value if the client must still wait, and RevocationHolds if the node has waited after all.
const HeaderRevocation = "Pier-Revocation"

// These are the values of HeaderRevocation.
const (
	RevocationPending = "pending"
	RevocationHolds   = "holds"
)

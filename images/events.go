package images

import (
	"pier/fsm"
	"pier/images/inspect"
)

// RevealsOldDigest reports whether an event could give away the digest of an image that was replaced or deleted.
// Callers who may only pull must not see such events.
func RevealsOldDigest(state *fsm.State, e fsm.Event) bool {
	switch {
	case inspect.IsAttachmentTag(e.Tag) && e.Type == fsm.EventTagDeleted:
		return true // The name of an attachment's tag contains the digest of its image.
	case e.Digest == "":
		return false
	case e.Subject != "" && !state.IsTagged(e.Repo, e.Subject):
		return true
	case e.Tag == "":
		// The event is about a referrer, which has no tag and is visible for as long as it exists.
		_, err := state.StatManifest(e.Repo, e.Digest)
		return err != nil
	}
	return !state.IsTagged(e.Repo, e.Digest)
}

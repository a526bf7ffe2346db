package html

import (
	"encoding/base64"
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"pier/api/client"
)

// Notice is a flash message that tells the visitor the result of submitting a form. The message reaches the next page
// in a cookie rather than in the URL, so that a crafted link can't make a page report a change that never happened.
type Notice []Line

// Line is a sentence of a Notice. Text is one of the constants below, and Values has a value for each %s in it.
type Line struct {
	Text   string
	Values []string
}

// Say returns a notice with a single sentence. The text must be one of the constants below, with one value for each %s.
func Say(text string, values ...string) Notice {
	return Notice{{Text: text, Values: values}}
}

// These are the sentences that a notice can contain. Each of them must also be listed in noticeTexts.
const (
	RolledBack        = "Rolled back %s to %s."
	Restored          = "Restored %s."
	RestoredTags      = "Tags restored in %s: %s."
	TagsAreTaken      = "These tags are in use again, so each needs a new name: %s."
	NotRestored       = "These tags couldn't be restored: %s."
	MoreToRestore     = "More tags match. Repeat this step to restore them."
	DeletedOne        = "Deleted %s. You can restore it from the trash."
	DeletedTags       = "Deleted %s of %s tags. You can restore them from the trash."
	DeletedImages     = "Deleted %s of %s images. You can restore them from the trash."
	ImagesHaveChanged = "Images that were tagged or deleted in the meantime were skipped."
	EarlierRemain     = "Earlier images of its tags remain, and may contain the same secret: %s."
	EarlierMayRemain  = "More earlier images may remain, because there are too many untagged images to search them all."
	PurgeEarlier      = "Find them on the Untagged and History tabs or in the trash, and purge each one."
	Renamed           = "Renamed %s to %s."
	RulesEnded        = "These rules no longer apply: %s."
	RulesBegan        = "These rules apply now: %s."
	UntaggedStay      = "Replaced images and those pushed by digest stay forever, unless you limit untagged images."
	BecomesPublic     = "The images become public: anyone can pull them without logging in."
	BecomesInternal   = "The images become readable for every account."
	BecomesReadable   = "The images become readable for %s."
	HasHiddenReaders  = "The images become readable for accounts whose grants you can't see."
	SavedPolicy       = "Saved the policy of %s."
	Purged            = "Permanently deleted %s. Earlier backups and pulled copies aren't affected."
	ChangedPassword   = "Your password was changed."
	EmptiedTrash      = "Emptied the trash."
	ImagesStay        = "These untagged images were kept because they are still needed: %s."
	LayersStay        = "These layers were kept because other images use them: %s."
	NodesWillCatchUp  = "These nodes will delete their replicas when they are back online: %s."
	SomeTagsHaveMoved = "Tags that were moved or deleted in the meantime were skipped."
	SavedUpstream     = "Saved the upstream %s."
	RemovedUpstream   = "Removed the upstream %s. Its repositories were kept."
	UpstreamAnswers   = "%s responded in %s ms."
	RemovedWebhook    = "Removed the webhook %s."
	EventsToSend      = "Pending events: %s."
	ReceiverFails     = "%s failed: %s."
	AcceptedMove      = "%s now points to %s."
	NotAllowed        = "The allow list excludes these mirrored repositories, so they can't be pulled: %s."
	ImageIsBlocked    = "Pier won't fetch it from the upstream again, but clients that fall back to the upstream can."
	ClientsFallBack   = "Clients that use Pier as a mirror fall back to %s when Pier refuses an unsigned image."
	PreventFallback   = "Run pier setup --no-fallback on them. For Docker, block the upstream in your firewall."
	NotCopied         = "These repositories were pushed directly to this registry, so they aren't synced: %s."
)

// noticeTexts lists the sentences that TakeNotice accepts from a cookie.
var noticeTexts = []string{
	RestoredTags, TagsAreTaken, NotRestored, MoreToRestore, ChangedPassword,
	BecomesPublic, BecomesInternal, BecomesReadable, HasHiddenReaders, UntaggedStay,
	RolledBack, Restored, DeletedOne, DeletedTags, Renamed, RulesEnded, RulesBegan, SavedPolicy, Purged, EmptiedTrash,
	ImagesStay, LayersStay, NodesWillCatchUp, DeletedImages, ImagesHaveChanged,
	EarlierRemain, EarlierMayRemain, PurgeEarlier,
	SomeTagsHaveMoved, SavedUpstream, RemovedUpstream, UpstreamAnswers, AcceptedMove,
	NotCopied, RemovedWebhook, EventsToSend, ReceiverFails, NotAllowed, ImageIsBlocked, ClientsFallBack, PreventFallback,
}

// ReadersNotice says who gains access to images. It is empty if nobody does.
func ReadersNotice(readers client.NewReaders) Notice {
	var notice Notice
	switch {
	case readers.IsPublic():
		notice = Say(BecomesPublic)
	case readers.IsInternal():
		notice = Say(BecomesInternal)
	case len(readers.Subjects) > 0:
		notice = Say(BecomesReadable, strings.Join(readers.Subjects, ", "))
	}

	if readers.Others {
		notice = append(notice, Say(HasHiddenReaders)...)
	}
	return notice
}

// EarlierNotice says how many earlier images a purge leaves. It is empty if there are none.
func EarlierNotice(earlier client.EarlierImages) Notice {
	var notice Notice
	if len(earlier.Images) > 0 {
		notice = Say(EarlierRemain, strconv.Itoa(len(earlier.Images)))
	}
	if earlier.Incomplete {
		notice = append(notice, Say(EarlierMayRemain)...)
	}

	if len(notice) == 0 {
		return nil
	}
	return append(notice, Say(PurgeEarlier)...)
}

const (
	noticeCookie = "notice"
	// noticeMaxAge is how many seconds a browser keeps a notice that hasn't been shown yet.
	noticeMaxAge = 60
	// maxNoticeValue limits each value in a notice, in bytes. A notice has up to five long values, and must fit in a
	// cookie of 4 KiB.
	maxNoticeValue = 450
)

// SetNotice stores a notice in a cookie, so that the visitor's next page shows it. Values that are too long for the
// cookie are truncated in place. Call SetNotice before writing the response header.
func SetNotice(w http.ResponseWriter, notice Notice) {
	for _, line := range notice {
		for i, value := range line.Values {
			if len(value) > maxNoticeValue {
				line.Values[i] = strings.ToValidUTF8(value[:maxNoticeValue], "") + "…"
			}
		}
	}

	// Marshaling can't fail, because a notice contains only strings.
	data, _ := json.Marshal(notice)
	setNoticeCookie(w, base64.RawURLEncoding.EncodeToString(data), noticeMaxAge)
}

func setNoticeCookie(w http.ResponseWriter, value string, maxAge int) {
	http.SetCookie(w, &http.Cookie{
		Name:     noticeCookie,
		Value:    value,
		Path:     "/",
		MaxAge:   maxAge,
		HttpOnly: true,
		SameSite: http.SameSiteStrictMode,
	})
}

// TakeNotice returns the notice that SetNotice has stored, and deletes its cookie so that the notice is shown only
// once. TakeNotice returns nil if the cookie is missing or malformed.
func TakeNotice(w http.ResponseWriter, r *http.Request) Notice {
	cookie, err := r.Cookie(noticeCookie)
	if err != nil {
		return nil
	}
	setNoticeCookie(w, "", -1)

	data, err := base64.RawURLEncoding.DecodeString(cookie.Value)
	if err != nil {
		return nil
	}

	var notice Notice
	if err := json.Unmarshal(data, &notice); err != nil {
		return nil
	}

	// The cookie is untrusted input, so accept only known sentences with the right number of values.
	return slices.DeleteFunc(notice, func(line Line) bool {
		return !slices.Contains(noticeTexts, line.Text) || strings.Count(line.Text, "%s") != len(line.Values)
	})
}

// text translates the sentence and fills in its values.
func (line Line) text(l *locale) string {
	values := make([]any, len(line.Values))
	for i, value := range line.Values {
		values[i] = value
	}
	return l.translate(line.Text, values...)
}

package html

import (
	"encoding/base64"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
)

// Notice says what a form did. A cookie carries it to the next page, so that a link can't make a page claim a change.
type Notice []Line

// Line is a sentence of a Notice. Text is one of the constants below, and Values has a value for each %s in it.
type Line struct {
	Text   string
	Values []string
}

// Say returns a notice of one sentence.
func Say(text string, values ...string) Notice { return Notice{{text, values}} }

// The sentences of notices.
const (
	RolledBack        = "Rolled back: %s points at %s again."
	Restored          = "Restored %s."
	DeletedOne        = "Deleted %s. You can restore it from the trash."
	DeletedTags       = "Deleted %s of %s tags. You can restore them from the trash."
	Renamed           = "Renamed %s to %s."
	RulesEnded        = "These rules no longer apply: %s."
	RulesBegan        = "These rules apply now: %s."
	SavedPolicy       = "Saved the policy of %s."
	Purged            = "Removed %s for good. Earlier backups and pulled copies are unchanged."
	EmptiedTrash      = "Emptied the trash."
	LayersStay        = "These layers stay, since other images have them too: %s."
	NodesWillCatchUp  = "These nodes remove their files when they return: %s."
	SomeTagsHaveMoved = "Tags that were moved or deleted meanwhile were left alone."
	SavedUpstream     = "Saved the upstream %s."
	RemovedUpstream   = "Removed the upstream %s. Its repositories stay."
	UpstreamAnswers   = "%s answers in %s ms."
	RemovedWebhook    = "Removed the webhook %s."
	EventsToSend      = "Events to send: %s."
	ReceiverFails     = "%s fails: %s."
	AcceptedMove      = "%s points at %s now."
	NotCopied         = "These repositories were pushed here, so they are not copied: %s."
)

var noticeTexts = []string{
	RolledBack, Restored, DeletedOne, DeletedTags, Renamed, RulesEnded, RulesBegan, SavedPolicy, Purged, EmptiedTrash,
	LayersStay, NodesWillCatchUp, SomeTagsHaveMoved, SavedUpstream, RemovedUpstream, UpstreamAnswers, AcceptedMove,
	NotCopied, RemovedWebhook, EventsToSend, ReceiverFails,
}

const (
	noticeCookie   = "notice"
	maxNoticeValue = 450 // bytes; a notice has up to four long values, and a cookie 4 KiB
)

// SetNotice makes the next page show a notice.
func SetNotice(w http.ResponseWriter, n Notice) {
	for _, l := range n {
		for i, v := range l.Values {
			if len(v) > maxNoticeValue {
				l.Values[i] = strings.ToValidUTF8(v[:maxNoticeValue], "") + "…"
			}
		}
	}
	data, _ := json.Marshal(n) // it has only strings
	setNoticeCookie(w, base64.RawURLEncoding.EncodeToString(data), 60)
}

func setNoticeCookie(w http.ResponseWriter, value string, seconds int) {
	http.SetCookie(w, &http.Cookie{
		Name: noticeCookie, Value: value, Path: "/", MaxAge: seconds, HttpOnly: true, SameSite: http.SameSiteStrictMode,
	})
}

// TakeNotice returns the notice for this page, if there is one, and removes it from the browser.
func TakeNotice(w http.ResponseWriter, r *http.Request) (n Notice) {
	cookie, err := r.Cookie(noticeCookie)
	if err != nil {
		return nil
	}
	setNoticeCookie(w, "", -1)
	if data, err := base64.RawURLEncoding.DecodeString(cookie.Value); err != nil || json.Unmarshal(data, &n) != nil {
		return nil
	}
	return slices.DeleteFunc(n, func(l Line) bool {
		return !slices.Contains(noticeTexts, l.Text) || strings.Count(l.Text, "%s") != len(l.Values)
	})
}

func (l Line) text(say func(string, ...any) string) string {
	values := make([]any, 0, len(l.Values))
	for _, v := range l.Values {
		values = append(values, v)
	}
	return say(l.Text, values...)
}

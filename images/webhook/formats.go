package webhook

import (
	"cmp"
	"encoding/json"
	"fmt"
	"path"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/internal/oci"
)

// These are the formats in which a webhook can send events.
const (
	FormatCloudEvents = "cloudevents" // CloudEvents 1.0, in the structured mode
	FormatHarbor      = "harbor"      // Harbor's PUSH_ARTIFACT and SCANNING_COMPLETED, which many tools read
	FormatSlack       = "slack"       // a chat message for Slack or Mattermost
)

// Formats lists the valid values of Webhook.Format.
var Formats = []string{FormatCloudEvents, FormatHarbor, FormatSlack}

// object is a JSON object.
type object = map[string]any

// message is what one request announces: an event or, in a chat, the events about new findings that end with it.
type message struct {
	fsm.Event
	roundup *roundup // nil if the event stands alone
}

func (m message) countEvents() uint64 {
	if m.roundup == nil {
		return 1
	}
	return m.roundup.events
}

// subject names what the message is about.
func (m message) subject() string {
	if m.roundup != nil && len(m.roundup.images) > 1 {
		return fmt.Sprintf("%d images", len(m.roundup.images))
	}
	return nameOf(m.Event)
}

// chatText returns the message for a chat. registry is the URL of this registry.
func (m message) chatText(registry string) string {
	switch {
	case m.roundup != nil:
		return m.roundup.text(registry)
	case m.Findings != nil:
		return listedImage{Event: m.Event, platforms: []string{m.Findings.Platform}}.text(registry)
	}
	return sentence(hostOf(registry), m.Event)
}

// hostOf returns the part of the registry's URL with which image names begin.
func hostOf(registry string) string {
	_, host, _ := strings.Cut(registry, "://")
	return host
}

// body encodes a message in the webhook's format, and returns the media type and the body for the request.
func (w Webhook) body(id string, m message) (mediaType string, body []byte) {
	mediaType = "application/json"

	var content any
	switch w.Format {
	case FormatHarbor:
		content = harborEvent(w.Registry, m.Event)
	case FormatSlack:
		escape := strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")
		content = object{"text": escape.Replace(m.chatText(w.Registry))}
	default:
		mediaType = "application/cloudevents+json"
		content = cloudEvent(w.Registry, id, m.Event)
	}

	body, _ = json.Marshal(content) // Encoding these strings, numbers and times can't fail.
	return mediaType, body
}

// nameOf returns the image, the attachment or the repository that an event is about.
func nameOf(e fsm.Event) string {
	switch {
	case e.Tag != "":
		return string(e.Repo) + ":" + string(e.Tag)
	case e.Digest != "":
		return string(e.Repo) + "@" + string(e.Digest)
	}
	return string(cmp.Or(e.Repo, e.To))
}

// cloudEvent returns the payload for FormatCloudEvents. source is the URL of this registry.
func cloudEvent(source, id string, e fsm.Event) any {
	type data struct {
		Sequence     uint64        `json:"sequence"`
		Repository   oci.Repo      `json:"repository"`
		To           oci.Repo      `json:"to,omitempty"`
		Tag          oci.Tag       `json:"tag,omitempty"`
		Digest       digest.Digest `json:"digest,omitempty"`
		Previous     digest.Digest `json:"previous,omitempty"`
		MediaType    string        `json:"media_type,omitempty"`
		Size         int64         `json:"size,omitempty"`
		Subject      digest.Digest `json:"subject,omitempty"`
		ArtifactType string        `json:"artifact_type,omitempty"`
		By           string        `json:"by,omitempty"`
		Restored     bool          `json:"restored,omitempty"`
		Findings     *findingsData `json:"findings,omitempty"`
	}

	type envelope struct {
		Version string    `json:"specversion"`
		ID      string    `json:"id"`
		Source  string    `json:"source"`
		Type    string    `json:"type"`
		Subject string    `json:"subject"`
		Time    time.Time `json:"time"`
		Data    data      `json:"data"`
	}

	return envelope{
		Version: "1.0",
		ID:      id,
		Source:  source,
		Type:    "pier." + e.Type,
		Subject: nameOf(e),
		Time:    e.Time.UTC(),
		Data: data{
			Sequence:     e.Sequence,
			Repository:   e.Repo,
			To:           e.To,
			Tag:          e.Tag,
			Digest:       e.Digest,
			Previous:     e.Previous,
			MediaType:    e.MediaType,
			Size:         e.Size,
			Subject:      e.Subject,
			ArtifactType: e.ArtifactType,
			Restored:     e.Restored,
			By:           e.By,
			Findings:     findingsOf(source, e),
		},
	}
}

// harborEvent returns the payload for FormatHarbor. The first component of a nested repository name is its namespace.
func harborEvent(registry string, e fsm.Event) any {
	namespace, name, nested := strings.Cut(string(e.Repo), "/")
	if !nested {
		namespace = ""
		name = string(e.Repo)
	}

	resource := object{"digest": e.Digest, "tag": e.Tag, "resource_url": path.Join(hostOf(registry), nameOf(e))}
	data := object{
		"resources":  []object{resource},
		"repository": object{"name": name, "namespace": namespace, "repo_full_name": e.Repo},
	}

	payload := object{"type": "PUSH_ARTIFACT", "occur_at": e.Time.Unix(), "operator": e.By, "event_data": data}
	if e.Restored {
		payload["restored"] = true
	}

	if e.Findings != nil {
		payload["type"] = "SCANNING_COMPLETED"
		payload["findings"] = findingsOf(registry, e)
		data["scan"] = object{"scan_type": "vulnerability"}
		resource["scan_overview"] = harborScanOverview(e)
	}

	return payload
}

// sentence describes an event in one line of English, for chat messages.
func sentence(host string, e fsm.Event) string {
	by := cmp.Or(e.By, "anonymous")
	name := host + "/" + nameOf(e)

	// Webhook.selects removes a name that lies outside the webhook's namespace.
	isMove := e.Type == fsm.EventRepoRenamed || e.Type == fsm.EventRepoRestored
	if isMove && e.To == "" {
		return fmt.Sprintf("%s moved %s out of the namespace", by, name)
	}
	if isMove && e.Repo == "" {
		return fmt.Sprintf("%s moved a repository to %s", by, name)
	}

	if e.Restored {
		return fmt.Sprintf("%s restored %s (%.19s)", by, name, e.Digest)
	}

	switch e.Type {
	case fsm.EventPushed:
		return fmt.Sprintf("%s pushed %s (%.19s)", by, name, e.Digest)
	case fsm.EventAttached:
		kind := strings.Join(strings.Fields(cmp.Or(e.ArtifactType, string(e.Tag), "an artifact")), " ")
		return fmt.Sprintf("%s attached %s to %s/%s@%.19s", by, kind, host, e.Repo, e.Subject)
	case fsm.EventRepoDeleted:
		return fmt.Sprintf("%s deleted the repository %s", by, name)
	case fsm.EventRepoRenamed:
		return fmt.Sprintf("%s renamed %s to %s", by, name, e.To)
	case fsm.EventRepoRestored:
		return fmt.Sprintf("%s restored the repository %s/%s", by, host, e.To)
	}
	return fmt.Sprintf("%s deleted %s", by, name)
}

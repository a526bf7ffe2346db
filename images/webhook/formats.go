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
)

// The formats of a request's body.
const (
	FormatCloudEvents = "cloudevents" // CloudEvents 1.0, in the structured mode
	FormatHarbor      = "harbor"      // Harbor's PUSH_ARTIFACT, which Argo CD, Flux, Kargo and Keel read
	FormatSlack       = "slack"       // one line for Slack or Mattermost
)

// Formats has all formats.
var Formats = []string{FormatCloudEvents, FormatHarbor, FormatSlack}

// body returns the content of the request for an event with an ID.
func (w Webhook) body(id string, e fsm.Event) (mediaType string, body []byte) {
	_, host, _ := strings.Cut(w.Registry, "://")
	var content any
	switch mediaType = "application/json"; w.Format {
	case FormatHarbor:
		content = harborEvent(host, e)
	case FormatSlack:
		escape := strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")
		content = map[string]string{"text": escape.Replace(sentence(host, e))}
	default:
		mediaType, content = "application/cloudevents+json", cloudEvent(w.Registry, id, e)
	}
	body, _ = json.Marshal(content) // strings, numbers and a time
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
	return string(e.Repo)
}

func cloudEvent(source, id string, e fsm.Event) any {
	type data struct {
		Sequence     uint64        `json:"sequence"`
		Repository   fsm.Repo      `json:"repository"`
		To           fsm.Repo      `json:"to,omitempty"`
		Tag          fsm.Tag       `json:"tag,omitempty"`
		Digest       digest.Digest `json:"digest,omitempty"`
		Previous     digest.Digest `json:"previous,omitempty"`
		MediaType    string        `json:"media_type,omitempty"`
		Size         int64         `json:"size,omitempty"`
		Subject      digest.Digest `json:"subject,omitempty"`
		ArtifactType string        `json:"artifact_type,omitempty"`
		By           string        `json:"by,omitempty"`
	}
	return struct {
		Version string    `json:"specversion"`
		ID      string    `json:"id"`
		Source  string    `json:"source"`
		Type    string    `json:"type"`
		Subject string    `json:"subject"`
		Time    time.Time `json:"time"`
		Data    data      `json:"data"`
	}{"1.0", id, source, "pier." + e.Type, nameOf(e), e.Time.UTC(), data{
		e.Sequence, e.Repo, e.To, e.Tag, e.Digest, e.Previous, e.MediaType, e.Size, e.Subject, e.ArtifactType, e.By,
	}}
}

func harborEvent(host string, e fsm.Event) any {
	type object = map[string]any
	namespace, name, nested := strings.Cut(string(e.Repo), "/")
	if !nested {
		namespace, name = "", namespace
	}
	return object{
		"type": "PUSH_ARTIFACT", "occur_at": e.Time.Unix(), "operator": e.By,
		"event_data": object{
			"resources":  []object{{"digest": e.Digest, "tag": e.Tag, "resource_url": path.Join(host, nameOf(e))}},
			"repository": object{"name": name, "namespace": namespace, "repo_full_name": e.Repo},
		},
	}
}

func sentence(host string, e fsm.Event) string {
	by, name := cmp.Or(e.By, "anonymous"), host+"/"+nameOf(e)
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

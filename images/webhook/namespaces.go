package webhook

import (
	"encoding/json"
	"strings"

	"pier/fsm"
	"pier/images"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// ErrNamespaceFixed means that a change would move a webhook into or out of a namespace.
var ErrNamespaceFixed = model.InvalidSetting("", "a webhook can't change its namespace; remove it and add it again")

// checkNamespace returns a *model.SettingError if the webhook has a setting that its namespace may not use.
func (w Webhook) checkNamespace() error {
	if w.Namespace == "" {
		return nil
	}

	if err := w.Namespace.CheckName(w.Name); err != nil {
		return &model.SettingError{Err: err}
	}

	for _, text := range w.Repositories {
		if !w.Namespace.Contains(text) {
			return model.InvalidSetting("repositories", "%.255q reaches outside the namespace %s", text, w.Namespace)
		}
	}

	if err := w.CheckCost(); err != nil {
		return &model.SettingError{Err: err}
	}

	// Proxies and ingress controllers route by the Host header, so it could reach a host that isn't allowed.
	for name := range w.Headers {
		if strings.EqualFold(name, "Host") {
			return model.InvalidSetting("headers", "a namespace's webhook can't set the Host header; leave it out")
		}
	}

	if len(w.document().Body) > images.MaxTeamWebhookBytes {
		return model.InvalidSetting("", "the settings of a namespace's webhook exceed 16 KiB; shorten the CA or the headers")
	}
	return nil
}

// checkHost returns an error if the webhook belongs to a namespace, and the administrators don't currently allow its
// host. Redirects need no check, because they are never followed.
func (w Webhook) checkHost(state *fsm.State) error {
	if w.Namespace == "" {
		return nil
	}

	limits, err := images.ReadOwnerLimits(state)
	if err != nil {
		return err
	}
	if err := limits.CheckURL(w.URL); err != nil {
		return &model.SettingError{Err: model.Blame("url", err)}
	}
	return nil
}

// selects reports whether an event is sent to the webhook, and returns the event without any repository name that lies
// outside the webhook's namespace, and without the findings that its owners have dismissed, or that aren't severe
// enough.
func (w Webhook) selects(event fsm.Event) (fsm.Event, bool) {
	event, isVisible := event.Restrict(func(repo oci.Repo) bool { return w.Namespace.Contains(string(repo)) })
	event, hasNews := event.For(w.Namespace)
	isSelected := isVisible && hasNews && w.Matches(event)

	if isSelected && event.Findings != nil {
		event.Findings, isSelected = w.selectFindings(*event.Findings)
	}
	return event, isSelected
}

// CompleteAfter returns the position after which no event has been discarded that the webhook would have sent.
func (w Webhook) CompleteAfter(stored fsm.EventRange) uint64 {
	return min(stored.CompleteAfter(w.Prefixes()...), stored.CompleteAfter(w.Namespace.Pattern().Prefix()))
}

// namespaceOf returns the namespace of a stored webhook.
func namespaceOf(document fsm.Document) pattern.Namespace {
	var hook Webhook
	_ = json.Unmarshal(document.Body, &hook) // Listing the webhooks reports a document that can't be decoded.
	return hook.Namespace
}

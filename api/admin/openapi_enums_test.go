package admin

import (
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"pier/api/client"
	"pier/fsm"
)

// enumerations has the values of the fields that are enumerations, or lists of them. The fixture in test/kit/apitest
// checks every response against these values.
var enumerations = map[string][]string{
	"AuditGap.Class":            strings.Fields("administrators owners purges users"),
	"AuditGap.Reason":           {client.GapRecords, client.GapEvents, client.GapLines, client.GapNodeGone},
	"AuditRequest.Only":         strings.Fields("changes refusals pulls"),
	"Bucket.Mode":               {"", "active", "paused", "leaving"},
	"BucketLocation.Addressing": strings.Fields("path virtual"),
	"Dismissal.Status":          strings.Fields("not_affected fixed ignored allowlisted"),
	"Event.Type":                client.EventTypes,
	"ExplainRequest.Right":      client.RightNames,
	"FindRequest.Severity":      fsm.Severities,
	"Finding.Level":             {client.LevelOK, client.LevelWarning, client.LevelProblem},
	"FindingCount.Severity":     fsm.Severities,
	"Grant.Right":               client.RightNames,
	"Identity.Kind":             strings.Fields("user robot operator anonymous"),
	"Image.Kind":                strings.Fields("image chart file"),
	"ImageAttachment.Kind":      strings.Fields("Signature Attestation SBOM Report Other"),
	"ImageFindings.Verdict":     verdicts,
	"Match.Severity":            fsm.Severities,
	"NewFinding.Previous":       fsm.Severities,
	"NewFinding.Severity":       fsm.Severities,
	"NewFindings.Severity":      fsm.Severities,
	"NodeStatus.Role":           strings.Fields("leader voter nonvoter"),
	"NodeStatus.State":          strings.Fields("alive suspect dead left"),
	"PersonalToken.State":       {client.StateActive, client.StateExpiring, client.StateExpired, client.StateSuspended},
	"Policy.FailOn":             fsm.Severities,
	"Policy.Unset":              client.RuleNames,
	"Principal.Kind":            accountKinds,
	"Principal.State": {
		client.StateActive, client.StateExpiring, client.StateExpired, client.StateDisabled, client.StateSuspended,
	},
	"RemovalRequest.Kind":     accountKinds,
	"RetentionRule.Unset":     client.KeepNames,
	"Rule.Name":               append(slices.Clone(client.RuleNames), "keep-aliases"),
	"ScanCounts.Verdict":      verdicts,
	"SecretStatus.Step":       strings.Fields("roll keep done"),
	"Tag.Attached":            strings.Fields("signature attestation sbom report referrers scan-failed"),
	"WebhookDelivery.Type":    client.EventTypes,
	"WebhookRequest.Format":   webhookFormats,
	"WebhookRequest.Severity": append([]string{""}, fsm.Severities...),
	"WebhookRequest.Types":    append(slices.Clone(client.EventTypes), "all"),
	"WebhookSpec.Format":      webhookFormats,
	"WebhookSpec.Severity":    fsm.Severities,
	"WebhookSpec.Types":       client.EventTypes,
}

var (
	accountKinds   = strings.Fields("user robot")
	verdicts       = strings.Fields("clean vulnerable unknown")
	webhookFormats = strings.Fields("cloudevents harbor slack")
)

// listsValues matches a doc comment that describes an enumeration, such as "Kind is `user` or `robot`."
var listsValues = regexp.MustCompile("( is|:) `\\w+`(, `\\w+`)* or `\\w+`")

// addEnumeration adds the values of a field to its schema, if the field is an enumeration.
func (g *generator) addEnumeration(schema object, f client.Field) {
	values := enumerations[goName(f)]
	if goName(f) == "Entry.Code" {
		values = slices.Sorted(maps.Keys(g.errorCodes))
	}

	if values == nil {
		if f.Go.Type.Kind() == reflect.String && listsValues.MatchString(g.comments[goName(f)]) {
			g.Errorf("the comment of %s lists values, want them in enumerations too", goName(f))
		}
		return
	}

	if alternatives, isPointer := schema["anyOf"].([]object); isPointer {
		schema = alternatives[0]
	}
	if items, isList := schema["items"].(object); isList {
		schema = items
	}
	schema["enum"] = values
}

package admin

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/mirror"
	"pier/images/webhook"
	"pier/internal/cafile"
)

// documentSummary is what the inventory shows of one document.
type documentSummary struct {
	// name replaces the document's name, if that is only a hash.
	name    string
	details details
	// remedy says how to renew the document's secrets. It is empty if there are none.
	remedy string
}

// documentClass says how the inventory lists one kind of document. The zero value means that it doesn't list them.
type documentClass struct {
	kind      string
	summarize func(body []byte) (documentSummary, error)
}

// documentClasses classifies every kind of document. TestInventoryClassifiesTheState fails if one is missing.
var documentClasses = map[string]documentClass{
	fsm.KindProvider: {"provider", fromJSON(summarizeProvider)},
	fsm.KindTrust:    {"trust-rule", fromJSON(summarizeTrustRule)},
	fsm.KindProject:  {"trust-binding", summarizeProject},
	fsm.KindLimits:   {"limits", fromJSON(summarizeOwnerLimits)},
	fsm.KindACME:     {"acme", summarizeACME},
	fsm.KindSigner:   {"signer", summarizeSigner},
	fsm.KindUpstream: {"upstream", fromJSON(summarizeUpstream)},
	fsm.KindWaiting:  {"delayed-tag", fromJSON(summarizePendingUpdate)},
	fsm.KindPurged:   {"blocked-image", fromJSON(summarizePurgedImage)},
	fsm.KindInUse:    {"in-use", fromJSON(summarizeInUse)},
	fsm.KindWebhook:  {"webhook", fromJSON(summarizeWebhook)},
	fsm.KindPaused:   {"webhook-paused", summarizeMarker},

	fsm.KindAllowlist: {"allowlist", summarizeAllowlistEntry},

	fsm.KindRemoved:  {}, // The record of a removed account only takes trust away.
	fsm.KindSync:     {}, // This is a progress report.
	fsm.KindDelivery: {}, // This is a progress report.
	fsm.KindPublic:   {}, // Pulls create these records, and no call can set one.
	fsm.KindRobotUse: {}, // No decision depends on when a robot was last used.
	fsm.KindRotation: {}, // addClusterSecrets asks the nodes which secrets they really accept.

	fsm.KindLoginGroups:    {}, // The provider's next answer replaces the record.
	fsm.KindLogouts:        {}, // The record only ends sessions.
	fsm.KindStanding:       {}, // The record admits nobody without a session or a personal token.
	fsm.KindRenewal:        {}, // Replacing the provider's client makes the refresh tokens useless.
	fsm.KindNamespaceReset: {}, // The record only hides older records.
	fsm.KindRobotLogin:     {}, // addAccess shows the login with the robot.
	fsm.KindRobotNamespace: {}, // addAccess shows the namespace with the robot.
	fsm.KindDelegated:      {}, // addAccess shows the marker with the grant.
}

// addDocuments lists the stored documents. It reads them itself, because an intruder may have written documents that
// the ordinary listings skip or fail on.
func (b *inventoryBuilder) addDocuments() error {
	documents, err := b.state.AllDocuments()
	if err != nil {
		return err
	}

	for _, document := range documents {
		class, isKnown := documentClasses[document.Kind]
		switch {
		case !isKnown:
			b.add("unknown", document.Kind+"/"+document.Name, document.Generation, nil)
		case class.summarize != nil:
			b.addDocument(class, document)
		}
	}

	return nil
}

func (b *inventoryBuilder) addDocument(class documentClass, document fsm.Document) {
	summary, err := class.summarize(document.Body)
	if err != nil {
		// The error isn't shown, because it might quote a secret.
		b.missing("the entry %s can't be decoded; remove or replace it", class.kind+" "+document.Name)
	}

	b.add(class.kind, cmp.Or(summary.name, document.Name), document.Generation, summary.details)
	if summary.remedy != "" {
		b.renew(class.kind, document.Name, summary.remedy)
	}
}

// fromJSON adapts a function that summarizes a decoded document.
func fromJSON[T any](summarize func(T) documentSummary) func([]byte) (documentSummary, error) {
	return func(body []byte) (documentSummary, error) {
		var decoded T
		if err := json.Unmarshal(body, &decoded); err != nil {
			return documentSummary{}, err
		}
		return summarize(decoded), nil
	}
}

func summarizeProvider(provider client.Provider) documentSummary {
	summary := documentSummary{details: details{"require-groups": sortedList(provider.RequireGroups)}}
	hasSecret := false

	if ldap := provider.LDAP; ldap != nil {
		hasSecret = ldap.BindPassword != ""
		maps.Copy(summary.details, details{
			"urls":            sortedList(ldap.URLs),
			"insecure":        strconv.FormatBool(ldap.Insecure),
			"ca":              certificateFingerprints(ldap.CA),
			"bind-dn":         ldap.BindDN,
			"base":            ldap.Base,
			"filter":          ldap.Filter,
			"name-attribute":  ldap.NameAttribute,
			"group-attribute": ldap.Groups.Attribute,
			"group-base":      ldap.Groups.Base,
			"group-filter":    ldap.Groups.Filter,
			"group-map":       formatGroupMap(ldap.Groups.Map),
			"all-groups":      strconv.FormatBool(ldap.Groups.All),
			"group-prefix":    ldap.Groups.Prefix,
		})
	}

	if oidc := provider.OIDC; oidc != nil {
		hasSecret = hasSecret || oidc.ClientSecret != ""
		maps.Copy(summary.details, details{
			"issuer":       oidc.Issuer,
			"insecure":     strconv.FormatBool(oidc.Insecure),
			"ca":           certificateFingerprints(oidc.CA),
			"client-id":    oidc.ClientID,
			"id-tokens":    strconv.FormatBool(oidc.IDTokens),
			"scopes":       sortedList(oidc.Scopes),
			"name-claim":   oidc.NameClaim,
			"groups-claim": oidc.GroupsClaim,
			"group-map":    formatGroupMap(oidc.Map),
			"all-groups":   strconv.FormatBool(oidc.All),
			"group-prefix": oidc.Prefix,
		})
	}

	if hasSecret {
		summary.remedy = "renew the bind password or client secret, " +
			"and store it with `pier access provider add` and --replace"
	}
	return summary
}

func formatGroupMap(groups map[string]string) string {
	var pairs []string
	for external, local := range groups {
		pairs = append(pairs, external+"="+local)
	}
	return sortedList(pairs)
}

func summarizeTrustRule(rule client.TrustRule) documentSummary {
	shown := details{
		"robot":     rule.Robot,
		"namespace": rule.Namespace,
		"issuer":    rule.Issuer,
		"ca":        certificateFingerprints(rule.CA),
		"insecure":  strconv.FormatBool(rule.Insecure),
		"audience":  rule.Audience,
		"claims":    sortedList(rule.Claims),
		"any-job":   strconv.FormatBool(rule.AnyJob),
	}
	if rule.Keys != "" {
		shown["key-set"] = digest.FromString(rule.Keys).Encoded()
	}

	return documentSummary{details: shown}
}

func summarizeOwnerLimits(limits images.OwnerLimits) documentSummary {
	shown := details{"public": strconv.FormatBool(limits.Public), "hosts": sortedList(limits.Hosts)}
	shown["robot-lifetime"] = images.FormatRobotLifetime(limits.RobotLifetime)
	return documentSummary{details: shown}
}

func summarizeProject(body []byte) (documentSummary, error) {
	return documentSummary{details: details{"project": string(body)}}, nil
}

func summarizeACME([]byte) (documentSummary, error) {
	return documentSummary{remedy: "replace the private key with `pier cluster acme renew`, " +
		"and revoke the old certificates"}, nil
}

func summarizeMarker([]byte) (documentSummary, error) {
	return documentSummary{}, nil
}

func summarizeSigner(body []byte) (documentSummary, error) {
	fingerprints, err := images.SignerFingerprints(body)
	return documentSummary{details: details{"keys": sortedList(fingerprints)}}, err
}

func summarizeUpstream(upstream mirror.Upstream) documentSummary {
	summary := documentSummary{details: upstream.Settings()}
	summary.details["registry"] = upstream.Name // Pulls go by this name, even if the document has another one.
	summary.details["ca"] = certificateFingerprints(upstream.CA)

	if upstream.Password != "" {
		summary.remedy = "revoke the password at the upstream, and store a new one with `pier upstream set`"
	}
	return summary
}

func summarizePendingUpdate(update mirror.PendingUpdate) documentSummary {
	return documentSummary{
		name: string(update.Repo) + ":" + string(update.Tag),
		details: details{
			"from":  update.From.String(),
			"to":    update.To.String(),
			"since": update.Since.UTC().Format(time.RFC3339),
		},
	}
}

func summarizePurgedImage(image mirror.PurgedImage) documentSummary {
	return documentSummary{name: string(image.Repo) + "@" + image.Digest.String(), details: details{"by": image.By}}
}

func summarizeInUse(list images.InUseList) documentSummary {
	return documentSummary{details: details{"owner": list.Owner, "references": strconv.Itoa(len(list.References()))}}
}

func summarizeWebhook(hook webhook.Webhook) documentSummary {
	return documentSummary{
		details: details{
			"host":         hook.Host(),
			"namespace":    string(hook.Namespace),
			"ca":           certificateFingerprints(hook.CA),
			"headers":      sortedList(slices.Collect(maps.Keys(hook.Headers))),
			"format":       hook.Format,
			"registry":     hook.Registry,
			"repositories": sortedList(hook.Repositories),
			"tags":         sortedList(hook.Tags),
			"types":        sortedList(hook.Types),
		},
		remedy: "renew the signing secret and any token in the URL or headers, at the receiver and with `pier webhook set`",
	}
}

// certificateFingerprints returns the SHA-256 fingerprints of the certificates in a PEM text.
func certificateFingerprints(text string) string {
	certificates, _ := cafile.Certificates(text) // These are the certificates that are trusted, even after an error.

	var fingerprints []string
	for _, certificate := range certificates {
		fingerprints = append(fingerprints, digest.FromBytes(certificate.Raw).Encoded())
	}

	return sortedList(fingerprints)
}

package admin

import (
	"cmp"
	"errors"
	"strconv"
	"strings"
	"time"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/fsm"
)

// settingConfersTrust classifies every cluster setting. TestInventoryClassifiesTheState fails if one is missing.
var settingConfersTrust = map[string]bool{
	fsm.SettingAccess:       true,
	fsm.SettingClusterID:    false,
	fsm.SettingFinalizeHour: false,
	fsm.SettingLastBackup:   false,
	fsm.SettingReplication:  false,
}

// addState lists the contents of the replicated state, except for the nodes.
func (b *inventoryBuilder) addState() error {
	return errors.Join(b.addSettings(), b.addAccess(), b.addPolicies(), b.addInvites(), b.addDocuments(), b.addBucket())
}

// addBucket lists where the snapshots go, because they contain all credentials.
func (b *inventoryBuilder) addBucket() error {
	record, err := b.state.Bucket()
	if settings := record.Settings; settings.URL != "" {
		b.add("bucket", settings.URL, record.Since, details{
			"endpoint": settings.Endpoint, "redirect": settings.Redirect, "encrypt-to": sortedList(settings.EncryptTo),
		})
	}
	return err
}

func (b *inventoryBuilder) addSettings() error {
	settings, err := b.state.Settings()
	if err != nil {
		return err
	}

	for name, value := range settings {
		confersTrust, isKnown := settingConfersTrust[name]
		switch {
		case !isKnown:
			b.add("unknown", "setting/"+name, 0, nil)
		case name == fsm.SettingAccess && value == fsm.AccessNew:
			b.add("setting", name, 0, details{"value": "no user has been added yet"})
		case confersTrust:
			b.add("setting", name, 0, details{"value": value})
		}
	}

	return nil
}

// addAccess lists the users, robots, personal tokens, groups and grants.
func (b *inventoryBuilder) addAccess() error {
	rules, err := b.state.Access()
	if err != nil {
		return err
	}

	members := map[string][]string{}
	for _, grant := range rules.Grants {
		shown := details{"permission": grant.Right, "pattern": grant.Pattern}
		if rules.IsDelegated(grant) {
			shown["by"] = "owner"
		}
		b.add("grant", grant.Subject, 0, shown)

		// A group without members here can still get members from an identity provider.
		if group, isGroup := strings.CutPrefix(grant.Subject, fsm.SubjectGroup); isGroup {
			members[group] = nil
		}
	}

	for _, account := range rules.Principals {
		b.addAccount(account, rules.RobotNamespaces[account.Name])

		for _, group := range account.Groups {
			members[group] = append(members[group], account.Name)
		}
	}

	for group, names := range members {
		b.add("group", group, 0, details{"members": sortedList(names)})
	}
	return nil
}

func (b *inventoryBuilder) addAccount(account fsm.Principal, namespace string) {
	kind := string(auth.KindUser)
	if account.Robot {
		kind = string(auth.KindRobot)
	}

	hasPassword := len(account.Password) > 0
	if hasPassword {
		b.renew(kind, account.Name, "the password can be guessed from its hash; change it with `pier user password`")
	}

	b.add(kind, account.Name, account.Generation, details{
		"has-password": strconv.FormatBool(hasPassword),
		"groups":       sortedList(account.Groups),
		"disabled":     strconv.FormatBool(account.Disabled),
		"expires":      formatExpiry(account.Expires),
		"provider":     account.Provider,
		"external-id":  account.ExternalID,
		"namespace":    namespace,
		"login":        account.Login,
	})

	for _, secret := range account.Secrets {
		b.add("robot-secret", account.Name, 0, details{"id": secret.ID, "expires": formatExpiry(secret.Expires)})
		if secret.Imported {
			b.renew(kind, account.Name, "an imported secret may be guessed from its hash; replace it with `pier robot rotate`")
		}
	}

	for _, token := range account.Tokens {
		b.add("token", account.Name+"/"+token.Name, 0, details{
			"id":            token.ID,
			"read-only":     strconv.FormatBool(token.ReadOnly),
			"expires":       formatExpiry(token.Expires),
			"groups":        sortedList(token.Groups),
			"external-name": token.ExternalName,
		})
	}
}

// addPolicies lists all policies, because each rule can protect or delete images, and each exception lifts rules.
func (b *inventoryBuilder) addPolicies() error {
	policies, err := b.state.Policies()
	if err != nil {
		return err
	}

	for _, policy := range policies {
		rules := details{}
		for _, rule := range client.RulesOf(clientPolicy(policy)) {
			rules[rule.Key()] = sortedList(rule.Values)
		}
		b.add("policy", policy.Key(), policy.Generation, rules)
	}

	return nil
}

// addInvites lists all unused invites. It includes expired ones, because the leader's clock decides about expiry.
func (b *inventoryBuilder) addInvites() error {
	all, err := b.state.Invites()
	if err != nil {
		return err
	}

	for _, invite := range all {
		b.add("invite", inviteID(invite), 0, details{
			"by":      cmp.Or(invite.By.Name, auth.Operator().Name),
			"expires": formatExpiry(int64(invite.Created + invite.Lifetime)),
		})
	}

	return nil
}

// formatExpiry formats a time in Unix milliseconds. It returns "" for 0, which means never.
func formatExpiry(millis int64) string {
	if millis == 0 {
		return ""
	}
	return fsm.FromMillis(millis).UTC().Format(time.RFC3339)
}

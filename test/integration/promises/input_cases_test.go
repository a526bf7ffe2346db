package promises

import (
	"slices"
	"strings"
)

// inputsWithoutCase gives the reason for each input that no inputCase covers. Apart from these, only the fields that
// the OpenAPI document marks as readOnly have no case: they have no effect, so that clients can send back a response.
var inputsWithoutCase = map[string]string{
	"/acme/renew names":        "needs an ACME server on real sockets; see test/integration/acme",
	"/logout token":            "needs a token from a login; see TestLogoutEndsOnlyItsOwnSession",
	"/collection/now stepwise": stepReason,
	"/policy/run stepwise":     stepReason,

	"/events/stream after":         streamReason,
	"/events/stream since":         streamReason,
	"/events/stream repository":    streamReason,
	"/events/stream tag":           streamReason,
	"/events/stream type":          streamReason,
	"/events/stream Last-Event-ID": streamReason,
}

const (
	stepReason   = "matters only for work that takes five seconds, and work takes no time on the fake clock"
	streamReason = "the response doesn't end; the stream shares its reader with /events, see test/integration/images"
)

var inputCases = slices.Concat(imageCases, policyCases, accountCases, loginCases, integrationCases, clusterCases)

const (
	deleteSecond = `/images/delete {"repository":"team/app","tags":[{"tag":"2"}]}`
	deleteOther  = `/images/delete {"repository":"other/app","tags":[{"tag":"1"}]}`
	reportFirst  = `/in-use/set {"name":"prod","images":["team/app:1"]}`
	addTeam      = `/namespace/add {"name":"team","owner":"alice"}`
	addSigner    = `/signer/add {"name":"a","keys":["KEY"]}`
	addWebhook   = `/webhook/add {"name":"a","url":"RECEIVER","registry":"registry.lan"}`
	addBucket    = `/bucket/set {"url":"s3://images/pier","endpoint":"ENDPOINT","in_clear":true}`
	addDirectory = `/access/provider/add {"provider":{"name":"corp","ldap":{"urls":["ldaps://127.0.0.1:1"],` +
		`"base":"dc=x","bind_dn":"cn=pier","bind_password":"SECRET"}}}`
	addTrustRule = `/access/trust/add {"rule":{"name":"a","robot":"ci","issuer":"https://127.0.0.1:1","audience":"a",` +
		`"any_job":true}}`
)

var imageCases = []inputCase{
	{calls: "/repositories", request: `{}`, others: []string{
		`pattern="team/**"`, `after="other/app"`, `reclaimable="true"`, `!pattern=""`,
	}},
	{calls: "/tags", prepare: withSignature, before: []string{reportFirst}, request: `{"repository":"team/app"}`,
		others: []string{
			`repository="other/app"`, `tag="2"`, `!after="?"`, `platforms="true"`, `in_use="true"`, `fold="true"`, `!tag=""`,
		}},
	{calls: "/trash", before: []string{deleteSecond, deleteOther}, request: `{}`, others: []string{
		`pattern="team/**"`, `tag="2"`, `digest="SECOND"`, `!after="?"`,
	}},
	{calls: "/trash", before: []string{deleteSecond}, request: `{"tag":"2"}`, others: []string{`digest="FIRST"`}},
	{calls: "/images/untagged", before: []string{deleteSecond}, request: `{"repository":"team/app"}`, others: []string{
		`repository="other/app"`, `after="` + strings.Repeat("ff", 64) + `"`, `!after="?"`,
	}},
	{calls: "/tag/history", request: `{"repository":"team/app","tag":"1"}`, others: []string{
		`repository="other/app"`, `tag="2"`, `skip="1"`,
	}},
	{calls: "/images/inspect /verify", request: `{"repository":"team/app","tag":"1"}`, others: []string{
		`repository="other/app"`, `tag="2"`, `digest="SECOND"`,
	}},
	{calls: "/images/inspect", request: `{"repository":"team/app","tag":"1"}`, others: []string{`platform="linux/arm64"`}},
	{calls: "/why", request: `{"repository":"team/app","tag":"1"}`, others: []string{`tag="2"`, `!digest="SECOND"`}},
	{calls: "/why", request: `{"digest":"FIRST"}`, others: []string{`digest="SECOND"`, `repository="other/app"`}},
	{calls: "/repository/readme", before: []string{`/repository/set {"repository":"team/app","readme":"a"}`},
		request: `{"repository":"team/app"}`, others: []string{`repository="other/app"`}},
	{calls: "/repository/set", request: `{"repository":"team/app","description":"a"}`, others: []string{
		`repository="other/app"`, `description=""`, `readme="b"`,
	}},
	{calls: "/tag/set", request: `{"repository":"team/app","digest":"FIRST","tags":["2"],"replace":true}`,
		probe: func(s *inputSite) any { return s.must(`/tag/history {"repository":"team/app","tag":"2"}`) },
		others: []string{
			`!repository="other/app"`, `digest="SECOND"`, `tags=["3"]`, `!replace=false`, `pushed="2024-01-01"`, `rollback=true`,
		}},
	{calls: "/images/delete", request: `{"repository":"team/app","tags":[{"tag":"1"}]}`, others: []string{
		`repository="other/app"`, `tags.tag="2"`, `!tags.digest="SECOND"`, `!tags.digest=""`, `!digest="FIRST"`,
		`!tags.digest=null`,
	}},
	{calls: "/images/delete /images/purge", request: `{"repository":"team/app","digest":"FIRST"}`, others: []string{
		`!repository="other/app"`, `digest="SECOND"`,
	}},
	{calls: "/tags/restore", before: []string{deleteSecond},
		request: `{"repository":"team/app","tags":[{"tag":"2","digest":"SECOND"}]}`,
		others:  []string{`!repository="other/app"`, `!tags.tag="3"`, `!tags.digest="FIRST"`}},
	{calls: "/repository/delete", request: `{"repository":"team/app"}`, others: []string{`repository="other/app"`}},
	{calls: "/repository/rename", request: `{"repository":"team/app","to":"a"}`, others: []string{
		`repository="other/app"`, `to="b"`,
	}},
	{calls: "/repository/restore", before: []string{`/repository/delete {"repository":"team/app"}`},
		request: `{"repository":"team/app"}`, others: []string{`!repository="other/app"`, `to="b"`}},
	{calls: "/collection", before: []string{deleteSecond}, request: `{}`, others: []string{`repository="other/app"`}},
	{calls: "/collection/now", request: `{}`,
		before: []string{deleteOther, `/tag/set {"repository":"team/app","digest":"FIRST","tags":["2"],"replace":true}`},
		others: []string{`repository="team/app"`, `!repository=""`, `trash=true`, `untagged=true`, `!resume="zzz"`}},
	{calls: "/events", request: `{}`, others: []string{
		`after="now"`, `since="2025-01-02"`, `repository="team/**"`, `tag="2"`, `type="tag.deleted"`,
	}},
	{calls: "/audit", request: `{"only":"changes"}`, others: []string{
		`!after="?"`, `since="2025-01-02"`, `before="2024-01-01"`, `only="refusals"`, `principal="bob"`,
		`repository="team/app"`, `repository="team/**"`, `pattern="team/**"`, `namespace="team"`, `limit="1"`, `!limit="0"`,
	}},
	{calls: "/find", prepare: withReport, before: []string{reportFirst}, request: `{"severity":"low"}`, others: []string{
		`text="openssl"`, `severity="critical"`, `fixable="true"`, `pattern="other/**"`, `after="zzz"`, `in_use="true"`,
	}},
	{calls: "/find", prepare: withLargeSBOM, request: `{"text":"package"}`, others: []string{`complete="true"`}},
	{calls: "/in-use/set /in-use/test", prepare: withUpstream, request: `{"name":"a","images":["team/app:1"]}`,
		others: []string{`name="b"`, `images=["team/app:2"]`, `!images=[]`, `external=["hub.lan/base:1"]`}},
	{calls: "/in-use/remove", before: []string{reportFirst}, request: `{"name":"prod"}`, others: []string{`!name="b"`}},
}

var policyCases = []inputCase{
	{calls: "/policy/set /policy/test", before: []string{addTeam, addSigner},
		request: `{"pattern":"team/**","signers":["a"],"scanned_tags":["v*"],"fail_on":"high",` +
			`"retention":[{"tags":["pr-*"],"keep_last":5}]}`,
		others: []string{
			`pattern="other/**"`, `namespace="team"`, `undo="30d"`, `immutable=["v*"]`, `quota=1000`, `quota="1GiB"`,
			`keep_last=9`, `keep_versions=9`, `keep_used="9d"`, `keep_tags=["*"]`, `sparse_indexes=true`, `!signers=["b"]`,
			`signed_tags=["v*"]`, `scanned_tags=["w*"]`, `fail_on="low"`, `fixable=true`, `allow_unknown=true`,
			`trust=["bob"]`, `max_scan_age="1d"`, `!unset=["fail-on"]`,
			`retention.tags=["mr-*"]`, `retention.keep_last=6`, `retention.keep_versions=6`, `retention.keep_used="6d"`,
			`retention.keep_tags=["pr-1"]`, `retention.keep_aliases=true`, `!retention.unset=["keep-last"]`,

			`!retention=[{"tags":["a"],"keep_last":7},{"tags":["a"],"keep_last":1}]`,
			`!undo=""`, `!immutable=[]`, `!quota=0`, `!quota="unlimited"`, `!keep_last=0`, `!keep_versions=0`,
			`!keep_used=""`, `!keep_tags=[]`, `!signers=[]`, `!signed_tags=[]`, `!scanned_tags=[]`, `!fail_on=""`,
			`!max_scan_age=""`, `!retention=[]`, `!retention.keep_last=0`, `!retention.keep_tags=[]`, `!keep_last=-1`,
			`keep_untagged="30d"`, `keep_untagged="forever"`, `!keep_untagged=""`, `!keep_untagged="0h"`,
			`except=["team/app"]`, `!except=[]`, `!except=["other/app"]`, `!except=["team/**"]`, `!except=["team/a*"]`,
		}},
	{calls: "/policy/set", request: `{"pattern":"team/**","undo":"1d"}`,
		before: []string{`/policy/set {"pattern":"team/**","scanned_tags":["v*"],"fail_on":"high","fixable":true,` +
			`"allow_unknown":true,"trust":["bob"],"sparse_indexes":true}`},
		others: []string{`fixable=false`, `allow_unknown=false`, `trust=[]`, `sparse_indexes=false`, `unset=["trust"]`}},
	{calls: "/policy/set", request: `{"pattern":"team/**","undo":"1d"}`,
		before: []string{`/policy/set {"pattern":"**","scanned_tags":["v*"],"fail_on":"high","allow_unknown":true}`},
		others: []string{`!allow_unknown=false`}},
	{calls: "/policy/test", before: []string{reportFirst, `/policy/set {"pattern":"team/**","keep_last":1}`},
		request: `{"pattern":"team/**"}`, others: []string{`remove=true`, `without_lists=["prod"]`}},
	{calls: "/policy/test", before: []string{`/policy/set {"pattern":"team/**","keep_last":1}`},
		request: `{"pattern":"team/**","remove":true}`, others: []string{`!keep_last=1`}},
	{calls: "/policy/remove", before: []string{addTeam, `/policy/set {"pattern":"team/**","keep_last":1}`},
		request: `{"pattern":"team/**"}`, others: []string{`!pattern="other/**"`, `!namespace="team"`}},
	{calls: "/policy/explain", before: []string{`/policy/set {"pattern":"team/**","keep_last":1}`},
		request: `{"repository":"team/app"}`, others: []string{`repository="other/app"`}},
	{calls: "/policy/run", before: []string{`/policy/set {"pattern":"team/**","keep_last":1}`},
		request: `{}`, others: []string{`resume="zzz"`}},
	{calls: "/signer/add", before: []string{addTeam}, request: `{"name":"a","keys":["KEY"]}`, others: []string{
		`name="b"`, `namespace="team"`, `keys=["OTHERKEY"]`,
	}},
	{calls: "/signer/set", before: []string{addTeam, addSigner}, request: `{"name":"a","keys":["KEY"]}`,
		others: []string{`!name="b"`, `!namespace="team"`, `keys=["OTHERKEY"]`}},
	{calls: "/signer/remove", before: []string{addSigner}, request: `{"name":"a"}`, others: []string{`!name="b"`}},
	{calls: "/allowlist/add", before: []string{addTeam},
		request: `{"id":"CVE-1","pattern":"team/**","reason":"a","expires":"9d"}`,
		others:  []string{`!id=""`, `pattern="**"`, `namespace="team"`, `reason="b"`, `expires="2026-01-01"`}},
	{calls: "/allowlist/remove", request: `{"id":"CVE-1","pattern":"team/**"}`,
		before: []string{addTeam, `/allowlist/add {"id":"CVE-1","pattern":"team/**","reason":"a","expires":"9d"}`},
		others: []string{`!id="CVE-2"`, `!pattern="**"`, `!namespace="team"`}},
}

var accountCases = []inputCase{
	{calls: "/access/user/add", request: `{"name":"carol","password":"a password"}`, probe: canLogIn("carol"),
		others: []string{`name="dave"`, `password="SECRET"`, `groups=["dev"]`, `!hash="HASH"`, `!provider="corp"`}},
	{calls: "/access/change", request: `{"name":"alice","groups":["dev"]}`, probe: canLogIn("alice"),
		others: []string{`name="bob"`, `password="SECRET"`, `groups=[]`, `disabled=true`, `!unbind=true`}},
	{calls: "/access/change", request: `{"name":"ci","ttl":"9d"}`, probe: canLogIn("ci"), others: []string{
		`ttl="2026-01-01"`, `ttl="never"`, `ttl="unlimited"`, `!ttl=""`, `login="robot$ci"`, `secret="SECRET"`,
	}},
	{calls: "/access/remove", request: `{"name":"alice"}`, others: []string{`name="bob"`, `!kind="robot"`}},
	{calls: "/access/robot/add", before: []string{addTeam}, probe: canLogIn("team-ci"),
		request: `{"name":"team-ci","ttl":"9d","grants":[{"right":"pull","pattern":"team/**"}]}`,
		others: []string{
			`name="b"`, `namespace="team"`, `ttl="2026-01-01"`, `ttl="unlimited"`, `!ttl=""`, `!ttl="2024-01-01"`,
			`no_secret=true`, `login="robot$b"`, `secret="SECRET"`,
			`grants.right="push"`, `grants.pattern="**"`, `!grants.subject="bob"`, `!grants.namespace="other"`,
		}},
	{calls: "/access/robot/add", before: []string{addTeam, `/access/limits/set {"robot_lifetime":"9d"}`},
		request: `{"name":"team-ci","namespace":"team"}`, others: []string{`!ttl="never"`}},
	{calls: "/access/robot/rotate", request: `{"name":"ci","grace":"1d"}`, others: []string{`name="cd"`, `grace="0s"`}},
	{calls: "/access/grant", before: []string{addTeam}, request: `{"subject":"bob","right":"pull","pattern":"team/**"}`,
		others: []string{`subject="ci"`, `right="push"`, `pattern="**"`, `namespace="team"`, `!permission="push"`}},
	{calls: "/access/revoke", before: []string{`/access/grant {"subject":"bob","permission":"pull","pattern":"a"}`},
		request: `{"subject":"bob","right":"pull","pattern":"a"}`,
		others:  []string{`!subject="ci"`, `!right="push"`, `!pattern="b"`, `!namespace="team"`}},
	{calls: "/access/explain", before: []string{addTeam},
		request: `{"subject":"alice","right":"pull","repository":"team/app"}`,
		others:  []string{`subject="bob"`, `right="backup"`, `repository="other/app"`}},
	{calls: "/access/identity", request: `{"name":"alice"}`, others: []string{`name="bob"`}},
	{calls: "/access/group/add", request: `{"group":"a","members":["bob"]}`, others: []string{
		`group="b"`, `members=["alice"]`,
	}},
	{calls: "/access/group/remove", before: []string{`/access/group/add {"group":"a","members":["alice","bob"]}`},
		request: `{"group":"a","members":["bob"]}`, others: []string{`!group="b"`, `members=["alice"]`}},
	{calls: "/access/limits/set", before: []string{`/access/limits/set {"allow_hosts":["a.lan"],"public":true}`},
		request: `{"robot_lifetime":"9d"}`,
		others: []string{
			`public=false`, `allow_hosts=["b.lan"]`, `remove_hosts=["a.lan"]`, `robot_lifetime="never"`, `!robot_lifetime=""`,
		}},
	{calls: "/namespace/add", request: `{"name":"team","owner":"alice","quota":"1GiB"}`, others: []string{
		`name="other"`, `owner="bob"`, `quota=1000`, `quota="unlimited"`, `!quota=0`, `!quota=""`,
	}},
	{calls: "/namespace/add", before: []string{`/namespace/add {"name":"team","owner":"alice","quota":"1GiB"}`},
		request: `{"name":"team","owner":"alice"}`, others: []string{`!quota="unlimited"`}},
	{calls: "/namespace/remove", before: []string{`/namespace/add {"name":"a","owner":"alice"}`},
		request: `{"name":"a"}`, others: []string{`!name="b"`}},
	{calls: "/account/password", request: `{"current":"a password","new":"another password"}`, probe: canLogIn("alice"),
		others: []string{`!current="wrong"`, `new="SECRET"`}},
	{calls: "/account/token/add", request: `{"name":"a"}`, others: []string{
		`name="b"`, `ttl="2025-01-09"`, `!ttl="never"`, `!ttl=""`, `read_only=true`,
	}},
	{calls: "/account/token/revoke", before: []string{`/account/token/add {"name":"a"}`},
		request: `{"name":"a"}`, others: []string{`!name="b"`}},
	{calls: "/access/token/revoke", before: []string{`/account/token/add {"name":"a"}`},
		request: `{"user":"alice","name":"a"}`, others: []string{`!user="bob"`, `!name="b"`}},
}

var loginCases = []inputCase{
	{calls: "/access/provider/add", probe: storesSecret,
		request: `{"provider":{"name":"a","ldap":{"urls":["ldap://127.0.0.1:1"],"base":"dc=x","bind_dn":"cn=a",` +
			`"bind_password":"a","filter":"(|(uid={user})(cn={user}))","groups":{"base":"dc=x"}}}}`,
		others: []string{
			`provider.name="b"`, `provider.require_groups=["cn=a,dc=x"]`, `provider.ldap.urls=["ldap://127.0.0.1:2"]`,
			`!provider.require_groups=[]`,
			`provider.ldap.insecure=true`, `!provider.ldap.ca="a"`, `provider.ldap.bind_dn="cn=b"`,
			`provider.ldap.bind_password="SECRET"`, `provider.ldap.base="dc=y"`, `provider.ldap.filter="(uid={user})"`,
			`provider.ldap.name_attribute="cn"`, `provider.ldap.groups.attribute="a"`, `provider.ldap.groups.base="dc=y"`,
			`provider.ldap.groups.filter="(member={dn})"`, `provider.ldap.groups.map={"cn=a,dc=x":"a"}`,
			`provider.ldap.groups.all=true`, `provider.ldap.groups.prefix="a"`,
		}},
	{calls: "/access/provider/add", probe: storesSecret,
		request: `{"provider":{"name":"a","oidc":{"issuer":"https://127.0.0.1:1","client_id":"a"}}}`,
		others: []string{
			`provider.oidc.issuer="https://127.0.0.1:2"`, `provider.oidc.insecure_http=true`, `!provider.oidc.ca="a"`,
			`provider.oidc.client_id="b"`, `provider.oidc.client_secret="SECRET"`, `provider.oidc.id_tokens=true`,
			`provider.oidc.scopes=["a"]`, `provider.oidc.name_claim="a"`, `provider.oidc.groups_claim="a"`,
			`provider.oidc.map={"a":"b"}`, `provider.oidc.all=true`, `provider.oidc.prefix="a"`,
		}},
	{calls: "/access/provider/add", before: []string{addDirectory},
		request: `{"replace":true,"keep_secret":true,` +
			`"provider":{"name":"corp","ldap":{"urls":["ldaps://127.0.0.1:1"],"base":"dc=y","bind_dn":"cn=pier"}}}`,
		others: []string{`!replace=false`, `!keep_secret=false`}},
	{calls: "/access/provider/test", before: []string{addDirectory}, request: `{"name":"corp","user":"a","password":"a"}`,
		others: []string{`!name="b"`, `user="?"`, `password=""`, `!lookup_only=true`}},
	{calls: "/access/provider/remove", before: []string{addDirectory}, request: `{"name":"corp"}`,
		others: []string{`!name="b"`}},
	{calls: "/access/trust/add", before: []string{addTrustRule},
		request: `{"replace":true,"rule":{"name":"a","robot":"ci","issuer":"https://127.0.0.1:1","audience":"a",` +
			`"claims":["sub=a"]}}`,
		others: []string{
			`!replace=false`, `rule.name="b"`, `rule.robot="cd"`, `!rule.namespace="team"`, `rule.issuer="https://127.0.0.1:2"`,
			`!rule.ca="a"`, `!rule.keys="a"`, `rule.insecure=true`, `rule.audience="b"`, `rule.claims=["sub=b"]`,
			`!rule.claims=[]`, `rule.any_job=true`,
		}},
	{calls: "/access/trust/remove", before: []string{addTrustRule}, request: `{"name":"a"}`,
		others: []string{`!name="b"`}},
	// The token has no valid signature, and only the claim {"iss":"https://127.0.0.1:1"}.
	{calls: "/access/trust/test", before: []string{addTrustRule},
		request: `{"token":"eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJodHRwczovLzEyNy4wLjAuMToxIn0.c2ln"}`,
		others:  []string{`!token="a"`}},
}

// webhookSettings has other values for the settings that both /webhook/add and /webhook/set take.
var webhookSettings = []string{
	`url="RECEIVER/SECRET"`, `secret="SECRET"`, `headers={"A":"b"}`, `format="slack"`, `!ca="a"`, `registry="b.lan"`,
	`repositories=["team/**"]`, `tags=["v*"]`, `types=["all"]`,
}

var integrationCases = []inputCase{
	{calls: "/webhook/add", prepare: withReceiver, before: []string{addTeam}, probe: storesSecret,
		request: `{"name":"team-a","url":"RECEIVER","registry":"registry.lan"}`,
		others:  append([]string{`name="b"`, `!namespace="team"`}, webhookSettings...)},
	{calls: "/webhook/set", prepare: withReceiver, before: []string{addWebhook}, probe: storesSecret,
		request: `{"name":"a","tags":["a"]}`,
		others:  append([]string{`!name="b"`, `!namespace="team"`, `tags=[]`}, webhookSettings...)},
	{calls: "/webhook/add", prepare: withReceiver,
		request: `{"name":"a","url":"RECEIVER","registry":"registry.lan","types":["image.vulnerable"]}`,
		others:  []string{`severity="high"`, `in_use=true`}},
	{calls: "/webhook/set", prepare: withReceiver, before: []string{addWebhook},
		request: `{"name":"a","types":["image.vulnerable"]}`, others: []string{`severity="high"`, `in_use=true`}},
	{calls: "/webhook/test", prepare: withReceiver, before: []string{addWebhook},
		request: `{"name":"a","repository":"team/app","tag":"2"}`,
		others:  []string{`!name="b"`, `!repository="other/app"`, `!tag="3"`, `!repository=""`}},
	{calls: "/webhook/replay", prepare: withReceiver, before: []string{addWebhook, `/webhook/pause {"name":"a"}`},
		request: `{"name":"a","since":"1h"}`, others: []string{`!name="b"`, `since="2025-01-02"`, `!after="1"`}},
	{calls: "/webhook/deliveries /webhook/pause /webhook/resume /webhook/remove", prepare: withReceiver,
		before: []string{addWebhook}, request: `{"name":"a"}`, others: []string{`!name="b"`}},
	{calls: "/upstream/add", prepare: withUpstream, probe: storesSecret,
		request: `{"name":"a.lan","settings":{"url":"HUB","user":"a"},"password":"a"}`,
		others: []string{
			`name="b.lan"`, `settings.limit=1000000000`, `settings={"url":"HUB","user":"b"}`, `password="SECRET"`,
		}},
	{calls: "/upstream/set", prepare: withUpstream, probe: storesSecret,
		request: `{"name":"hub.lan","settings":{"user":"a","limit":"1GiB"},"password":"a"}`,
		others: []string{
			`!name="b.lan"`, `settings.limit="unlimited"`, `settings={"user":"b"}`, `password="SECRET"`,
			`!settings.allow=false`, `!settings={"user":"a","user":"b"}`,
		}},
	{calls: "/upstream /upstream/test /upstream/sync", prepare: withUpstream,
		before:  []string{`/upstream/set {"name":"hub.lan","settings":{"ahead":"base"}}`},
		request: `{"name":"hub.lan"}`, others: []string{`!name="b.lan"`}},
	{calls: "/upstream/remove", prepare: withUpstream, request: `{"name":"hub.lan","force":true}`,
		others: []string{`!name="b.lan"`, `!force=false`}},
	{calls: "/upstream/accept", prepare: withUpstream, request: `{"repository":"hub/base","tag":"1","digest":"NEW"}`,
		others: []string{`!repository="hub/other"`, `!tag="2"`, `!digest="OLD"`, `!digest=""`}},
	{calls: "/upstream/unblock", prepare: withUpstream,
		before:  []string{`/images/purge {"repository":"hub/base","digest":"OLD"}`},
		request: `{"repository":"hub/base","digest":"OLD"}`, others: []string{`!repository="hub/other"`, `!digest="NEW"`}},
}

const (
	drainThird    = `/cluster/drain {"node":"n3"}`
	bucketPattern = `"(url|endpoint|region|addressing|redirect)":"[^"]*"`
)

var clusterCases = []inputCase{
	{calls: "/bucket/set", prepare: withS3, request: `{"url":"s3://images/a","endpoint":"ENDPOINT","in_clear":true}`,
		others: []string{
			`url="s3://images/b"`, `endpoint="MIRROR"`, `region="b"`, `!addressing="b"`, `redirect="on"`, `!redirect=""`,
			`!in_clear=false`, `!encrypt_to=["age1b"]`,
		}},
	{calls: "/bucket/set", prepare: withS3, before: []string{addBucket}, request: `{"redirect":"off"}`,
		others: []string{`!in_clear=false`, `!encrypt_to=[]`}},
	{calls: "/bucket/resume", prepare: withS3, before: []string{addBucket, "/bucket/pause"}, request: `{}`,
		probe:  later("/bucket", bucketPattern),
		others: []string{`!url="s3://images/b"`, `endpoint="MIRROR"`, `region="b"`, `!addressing="b"`, `redirect="on"`}},
	{calls: "/bucket", prepare: withLostS3, request: `{}`, others: []string{`check="true"`}},
	{calls: "/scrub/now", prepare: withS3, before: []string{addBucket}, request: `{}`,
		probe: later("/scrub", `"reads":\w+`), others: []string{`read_bucket=true`}},
	{calls: "/cluster/invite", request: `{}`, others: []string{`ttl="2025-01-09"`, `!ttl="never"`, `!ttl=""`}},
	{calls: "/cluster/invite/revoke", prepare: withInvite, request: `{"name":"INVITE"}`, others: []string{`!name="b"`}},
	{calls: "/cluster/join", prepare: withOtherCluster, request: `{"token":"INVITE","discard":true}`,
		others: []string{`!token="b"`, `!discard=false`}},
	{calls: "/cluster/secret/rotate", request: `{}`, probe: later("/cluster/secret/status", `"until":"[^"]*"`),
		others: []string{`grace="9d"`}},
	{calls: "/cluster/ok-to-stop", nodes: 3, request: `{"nodes":"n2"}`, others: []string{`nodes="n2,n3"`}},
	{calls: "/cluster/set", request: `{"replicas":3,"force":true}`, others: []string{
		`replicas=0`, `write_quorum=1`, `!force=false`,
	}},
	{calls: "/cluster/transfer", nodes: 3, request: `{}`, others: []string{`!node="n9"`}},
	{calls: "/cluster/drain", nodes: 3, request: `{"node":"n2"}`, probe: later("/cluster/status", `"name":"n.|draining`),
		others: []string{`node="n3"`, `end=true`}},
	{calls: "/cluster/drain", request: `{"node":"n1","end":true}`, others: []string{`!force=true`}},
	{calls: "/cluster/drain /cluster/remove", nodes: 3, before: []string{drainThird},
		request: `{"node":"n2","force":true}`, others: []string{`!node="n9"`, `!force=false`}},
	{calls: "/cluster/leave", nodes: 3, before: []string{drainThird}, request: `{"force":true}`,
		others: []string{`!force=false`}},
}

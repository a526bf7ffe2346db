package demo

import (
	"pier/api/client"
)

// These are the namespaces of the teams, and the name of the mirrored registry.
const (
	shop     = "example-shop"
	payments = "example-payments"
	upstream = "registry.example"
)

const (
	scanner    = "example-scanner"
	production = "example-production"
	signer     = "example-release"
	webhook    = "example-deploy"
	developers = "example-developers"
)

// robotOf returns the name of the robot that pushes a team's images.
func robotOf(namespace string) string { return namespace + "-ci" }

// The first user becomes the administrator.
var users = []client.UserRequest{
	{Name: Admin},
	{Name: ShopOwner, Groups: []string{developers}},
	{Name: PaymentsOwner, Groups: []string{developers}},
	{Name: Developer, Groups: []string{developers}},
}

var grants = []client.Grant{
	{Subject: ShopOwner, Right: "owner", Pattern: shop + "/**"},
	{Subject: PaymentsOwner, Right: "owner", Pattern: payments + "/**"},
	{Subject: "group:" + developers, Right: "pull", Pattern: shop + "/**"},
	{Subject: "anonymous", Right: "pull", Pattern: shop + "/charts/**"},
	{Subject: "anonymous", Right: "pull", Pattern: upstream + "/**"},
}

var robots = []client.RobotRequest{
	{Name: robotOf(shop), Namespace: shop, Grants: []client.Grant{{Right: "push", Pattern: shop + "/**"}}},
	{Name: robotOf(payments), Namespace: payments, Grants: []client.Grant{{Right: "push", Pattern: payments + "/**"}}},
	{Name: shop + "-unused", Namespace: shop, TTL: "90d", Grants: []client.Grant{{Right: "pull", Pattern: shop + "/**"}}},
	{Name: scanner, Grants: []client.Grant{{Right: "scan", Pattern: "**"}}},
	{Name: production, Grants: []client.Grant{{Right: "pull", Pattern: "**"}, {Right: "report", Pattern: "**"}}},
}

var policies = []client.Policy{
	{Pattern: shop + "/**", Quota: 20 << 20, Immutable: []string{"v*"}},
	{Pattern: shop + "/**", Namespace: shop, Retention: []client.RetentionRule{{Tags: []string{"pr-*"}, KeepLast: 5}}},
	{Pattern: payments + "/**", Quota: 10 << 20, Immutable: []string{"v*"}, Signers: []string{signer}},
}

// repository describes an example repository. Its releases are listed oldest first.
type repository struct {
	namespace, name string
	summary         string
	isChart         bool
	isMultiPlatform bool
	releases        []release
}

func (r repository) path() string        { return r.namespace + "/" + r.name }
func (r repository) description() string { return "Example: " + r.summary }
func (r repository) isMirrored() bool    { return r.namespace == upstream }

func (r repository) readme() string {
	return "# " + r.name + " (example)\n\n" + r.description() + `

**Pier generated this repository for its demo.** Nothing in it can run, and its vulnerabilities are made up.

## Things to try

- Open the Security page to see which images in use have critical findings.
- Roll back the tag *latest* of *example-shop/web*.
- See which images a push has replaced on the Untagged tab of *example-shop/web*, and restore a tag from its trash.
- Find out why the newest image of *example-payments/api* is blocked.
- Log in as a team's owner, and compare what you see.
`
}

// release describes an example image. Its first tag is its version.
type release struct {
	tags    []string
	daysAgo int
	signed  bool
	inUse   bool
	// deleted moves the first tag to the trash.
	deleted bool

	unscanned bool
	findings  []vulnerability
	// dismissed is the ID of a finding that a VEX statement dismisses.
	dismissed string
}

// vulnerability is a made-up flaw in a made-up package. fixed is empty if no version fixes the flaw.
type vulnerability struct {
	id, severity, title string
	pkg, version, fixed string
}

var (
	tlsFlaw = vulnerability{
		id: "EXAMPLE-2026-0001", severity: "critical", title: "remote code execution during the handshake",
		pkg: "example-tls", version: "3.0.1", fixed: "3.0.7",
	}
	xmlFlaw = vulnerability{
		id: "EXAMPLE-2026-0002", severity: "critical", title: "external entities can read local files",
		pkg: "example-xml", version: "2.9.0",
	}
	zipFlaw = vulnerability{
		id: "EXAMPLE-2026-0003", severity: "high", title: "an archive can write outside its directory",
		pkg: "example-zip", version: "1.2.11", fixed: "1.2.13",
	}
	logFlaw = vulnerability{
		id: "EXAMPLE-2026-0004", severity: "medium", title: "line breaks can forge log entries",
		pkg: "example-log", version: "0.8.2", fixed: "0.9.0",
	}
	shellFlaw = vulnerability{
		id: "EXAMPLE-2026-0005", severity: "low", title: "temporary files have predictable names",
		pkg: "example-shell", version: "5.1.0",
	}
)

var repositories = []repository{
	{
		namespace: shop, name: "web", summary: "the storefront, built for two platforms.", isMultiPlatform: true,
		releases: []release{
			{tags: []string{"v2.0.0", "latest"}, daysAgo: 30, findings: []vulnerability{tlsFlaw, zipFlaw, logFlaw}},
			{tags: []string{"v2.1.0", "stable", "latest"}, daysAgo: 9, inUse: true, findings: []vulnerability{tlsFlaw, logFlaw}},
			{tags: []string{"v2.2.0", "latest"}, daysAgo: 1, signed: true, findings: []vulnerability{shellFlaw}},
			{tags: []string{"pr-411"}, daysAgo: 6, unscanned: true, deleted: true},
			{tags: []string{"pr-418"}, daysAgo: 3, unscanned: true},
			{tags: []string{"pr-418"}, daysAgo: 2, unscanned: true},
			{tags: []string{"pr-418"}, unscanned: true},
		},
	},
	{
		namespace: shop, name: "search", summary: "the product search, with a finding that VEX dismisses.",
		releases: []release{{
			tags: []string{"v1.4.0", "latest"}, daysAgo: 4, inUse: true,
			findings: []vulnerability{xmlFlaw, logFlaw}, dismissed: xmlFlaw.id,
		}},
	},
	{
		namespace: shop, name: "charts/storefront", summary: "a public Helm chart.", isChart: true,
		releases: []release{{tags: []string{"2.2.0"}, daysAgo: 1, unscanned: true}},
	},
	{
		namespace: payments, name: "api", summary: "a service whose images are blocked until they are signed.",
		releases: []release{
			{tags: []string{"v3.0.0", "latest"}, daysAgo: 21, signed: true, findings: []vulnerability{xmlFlaw, zipFlaw}},
			{tags: []string{"v3.1.0", "latest"}, daysAgo: 2, signed: true, inUse: true},
			{tags: []string{"nightly"}, findings: []vulnerability{logFlaw}},
		},
	},
	{
		namespace: upstream, name: "library/database", summary: "an image from a mirrored registry.",
		releases: []release{
			{tags: []string{"16"}, inUse: true, findings: []vulnerability{tlsFlaw, shellFlaw}},
			{tags: []string{"17", "latest"}},
		},
	},
}

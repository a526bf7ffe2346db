//go:build e2e

package browser

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/api/ui/html"
)

// example is a page with invented data, because a test can't build up the gigabytes and the history of a busy registry.
type example struct {
	name   string
	body   html.Body
	change func(*html.Frame) // may be nil
}

func ago(d time.Duration) time.Time { return time.Now().Add(-d - time.Minute) }

func digestOf(text string) string { return digest.FromString(text).String() }

const (
	mega = 1 << 20
	day  = 24 * time.Hour
)

// refused returns the change that makes a page show an error in one of its forms.
func refused(method, form, message string) func(*html.Frame) {
	return func(f *html.Frame) { f.Refusal = &html.Refusal{Method: method, Form: form, Message: message} }
}

func advised(f *html.Frame) {
	f.Advice = []string{
		"bob is still granted push on payments/**; revoke it with `pier access revoke bob push 'payments/**'`",
		"the robot payments-ci remains; replace its secret with `pier robot rotate payments-ci`",
	}
}

func examples() []example {
	found := repositories()[:2]
	for i := range found {
		found[i].Name = "platform/" + []string{"api", "api-gateway"}[i]
	}

	stale := func(f *html.Frame) { f.Stale = true }
	anonymous := func(f *html.Frame) { f.User, f.Admin, f.Account = "", false, false }
	features := slices.Concat(repositoryExamples(), upstreamExamples(), webhookExamples(), ownerExamples())
	features = slices.Concat(features, securityExamples(), namespaceExamples(), emptyExamples(), connectExamples())

	return slices.Concat(features, signerExamples(), inventoryExamples(), reportExamples(), []example{
		{"first", html.First{CanPush: true}, nil},
		{"repositories", home(), nil},
		{"search", html.Repositories{
			Totals: html.Totals{Count: 2}, View: html.ListView{Search: "api"}, Rows: found, Found: tags()[:3],
			Digests: tags()[:1], More: true, Packages: html.Find{Text: "api"},
		}, func(f *html.Frame) { f.Query = "api" }},
		{"nothing-found", html.Repositories{View: html.ListView{Search: "nope"}, Packages: html.Find{Text: "nope"}}, nil},
		{"repository", repositoryTab(""), nil},
		{"image", image(), nil},
		{"trash", trash(), nil},
		{"activity", activity(), nil},
		{"activity-pulls", html.Activity{Only: "pulls", Unreachable: []string{"fir"}}, nil},
		{"access", access("user"), nil},
		{"access-allowed", accessWithCheck(html.Question{
			Subject: "mira", Right: "push", Repository: "platform/api",
			Explanation: client.Explanation{
				Allowed: true,
				Grant:   &client.Grant{Subject: "group:platform", Right: "push", Pattern: "platform/**"},
			},
		}), nil},
		{"access-refused", accessWithCheck(html.Question{
			Subject: "ci-web", Right: "push", Repository: "platform/api",
			Explanation: client.Explanation{Reason: "no grant allows it"},
		}), nil},
		{"access-robots", access("robot"), nil},
		{"access-groups", access("group"), nil},
		{"access-providers", access("provider"), nil},
		{"access-off", html.Open{New: true}, func(f *html.Frame) { f.User, f.Closed = "", false }},
		{"user", html.SubjectPage{Subject: subjects()[1], MayChange: true, Rights: client.RightNames}, nil},
		{"robot", html.SubjectPage{Subject: subjects()[5], MayChange: true, Rights: client.RightNames}, nil},
		{"robot-expired", html.SubjectPage{Subject: subjects()[6], MayChange: true, Rights: client.RightNames}, nil},
		{"user-of-provider", html.SubjectPage{Subject: subjects()[2], MayChange: true, Rights: client.RightNames}, nil},
		{"account", html.Account{
			Subject: subjects()[1], Lifetimes: []int{7, 30, 90, 365}, MayChange: true,
		}, nil},
		{"account-of-provider", html.Account{Subject: subjects()[0], Lifetimes: []int{7, 30}, MayChange: true}, nil},
		{"token", html.Secret{Name: "mira", Secret: "pier_JHX7Y3K2QWJ5NPZ4T6VRBM2LDA", Token: "laptop"}, nil},
		{"secret", html.Secret{Name: "ci-docs", Secret: "JHX7Y3K2QWJ5NPZ4T6VRBM2LDA", Robot: true}, advised},
		{"cluster", cluster(), nil},
		{"cluster-zones", zonedCluster(), nil},
		{"cluster-bucket", clusterWithBucket(), nil},
		{"cluster-minority", html.Cluster{Self: "cedar", Status: client.Status{Nodes: []client.NodeStatus{
			{Name: "alder", State: "dead"}, {Name: "birch", State: "dead"}, healthyNodes("cedar")[0],
		}}}, stale},
		{"login", html.Login{
			Failure: "Wrong name or password.", Public: true, Encrypted: true, Providers: []string{"corp-sso"},
		}, anonymous},
		{"missing", html.Failure{Missing: true, Request: "EJLU4VF24SZUXDHJSSUJPTOZ6Q"}, anonymous},
		{"failure",
			html.Failure{Message: "this node reaches no majority of the cluster", Request: "EJLU4VF24SZUXDHJSSUJPTOZ6Q"}, stale},
	})
}

func repositories() (out []html.Repository) {
	all := []string{"amd64", "arm64", "arm/v7"}
	for _, r := range []struct {
		name, tag, by string
		kind          html.Kind
		platforms     int
		tags          uint64
		bytes         int64
		pushed        time.Duration
	}{
		{"platform/api", "2.14.0", "ci-deploy", html.KindImage, 3, 214, 3400, 12 * time.Minute},
		{"web/storefront", "2026.12.17-3", "ci-web", html.KindImage, 2, 1386, 21700, 34 * time.Minute},
		{"payments/ledger", "5.2.1", "ci-deploy", html.KindImage, 1, 96, 1100, 2 * time.Hour},
		{"charts/ingress", "4.11.3", "mira", html.KindChart, 0, 41, 2, 3 * time.Hour},
		{"platform/worker", "2.14.0", "ci-deploy", html.KindImage, 3, 209, 2900, 5 * time.Hour},
		{"models/embedder", "v3", "jun", html.KindFile, 0, 7, 11600, 26 * time.Hour},
		{"web/admin", "2026.12.16-1", "ci-web", html.KindImage, 2, 702, 8300, 28 * time.Hour},
		{"payments/risk", "1.9.0-rc.2", "ci-deploy", html.KindImage, 1, 58, 904, 40 * time.Hour},
		{"infra/build-tools", "2026-12", "tomas", html.KindImage, 2, 31, 6100, 3 * day},
		{"data/etl", "0.44.1", "ci-data", html.KindImage, 1, 177, 5800, 4 * day},
		{"infra/dns", "1.12.0", "tomas", html.KindImage, 3, 19, 212, 6 * day},
		{"platform/migrate", "2.12.0", "ci-deploy", html.KindImage, 2, 64, 1300, 9 * day},
		{"research/experiments/vision/segmentation-baseline", "run-20261201-184233-lr0.0003-seed7",
			"maria.hernandez@example.org", html.KindImage, 1, 2210, 98000, 24 * day},
		{"web/images", "3.0.7", "ci-web", html.KindImage, 1, 44, 2200, 80 * day},
	} {
		newest := html.Tag{
			Repository: r.name, Name: r.tag, Kind: r.kind, Platforms: all[:r.platforms], Pushed: ago(r.pushed), By: r.by,
		}
		totals := html.Totals{Count: 1, Tags: r.tags, Bytes: r.bytes * mega, Pushed: newest.Pushed}
		out = append(out, html.Repository{Name: r.name, Totals: totals, Visibility: html.VisibilityPrivate, Newest: &newest})
	}

	return out
}

func tags() (out []html.Tag) {
	all := []string{"linux/amd64", "linux/arm64", "linux/arm/v7"}
	for _, t := range []struct {
		// names lists the image's tags, newest first.
		names     string
		platforms int
		signed    bool
		bytes     float64
		moved     time.Duration
		by        string
	}{
		{"2.14.0 2.14 2 latest", 3, true, 48.2, 12 * time.Minute, "ci-deploy"},
		{"main-4c1e9a2", 1, false, 48.2, 26 * time.Minute, "ci-deploy"},
		{"2.14.0-rc.2", 3, true, 48.1, 26 * time.Hour, "ci-deploy"},
		{"pr-1182", 1, false, 51.9, 30 * time.Hour, "ci-deploy"},
		{"2.13.9 2.13 stable", 3, true, 47.6, 4 * day, "ci-deploy"},
		{"debug", 1, false, 112, 5 * day, "mira"},
		{"2.13.8", 3, true, 47.6, 9 * day, "ci-deploy"},
		{"feature-checkout-with-saved-cards-and-invoices-b3f0c2e", 1, false, 47.5, 10 * day, "ci-deploy"},
		{"2.13.7", 3, true, 47.2, 23 * day, "ci-deploy"},
	} {
		names := strings.Fields(t.names)
		tag := html.Tag{
			Repository: "platform/api", Name: names[0], Kind: html.KindImage, Aliases: names[1:], Digest: digestOf(names[0]),
			Platforms: all[:t.platforms], Bytes: int64(t.bytes * mega), Pushed: ago(t.moved), By: t.by,
		}

		if t.signed {
			tag.Attached = []string{"Signature", "SBOM"}
			tag.Immutable = names[:1]
			tag.Pulled = ago(t.moved / 3)
		}

		out = append(out, tag)
	}

	return out
}

func history() *html.History {
	h := &html.History{Repository: "platform/api", Tag: "latest"}
	for i, version := range []string{"2.14.0", "2.13.9", "2.13.8", "", "2.13.8"} {
		move := html.Move{Tag: version, Time: ago(
			12*time.Minute + time.Duration(i*i*i)*day), By: "ci-deploy", CanReturn: i > 0 && version != ""}
		if version != "" {
			move.Digest = digestOf(version)
		}
		h.Moves = append(h.Moves, move)
	}
	return h
}

func image() html.Image {
	out := html.Image{
		Tag: tags()[0], Reference: ":2.14.0", Platform: "linux/amd64", Bytes: 48 * mega, Created: ago(time.Hour),
		History: history(), MayTag: true, MayDelete: true, MayPurge: true,
		Previous: &html.Previous{Reference: ":2.13.9", Same: 34 * mega, New: 14 * mega},
		Configuration: []html.Fact{{Name: "Command", Value: "/app/api serve"}, {Name: "User", Value: "10001"}, {
			Name: "Ports", Value: "8080/tcp",
		}, {Name: "Directory", Value: "/app"}},
		Variables: []html.Fact{{Name: "GOMEMLIMIT", Value: "400MiB"}, {
			Name: "PATH", Value: "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
		}},
		Labels: []html.Fact{{Name: "org.opencontainers.image.source", Value: "https://git.example.org/shop/api"}},
		Attachments: []html.Attachment{
			{Kind: "Signature", Type: "cosign", Digest: digestOf("signature")},
			{Kind: "SBOM", Type: "SPDX", Digest: digestOf("sbom")},
		},
	}

	for _, l := range []struct {
		command string
		bytes   float64
		known   bool
	}{
		{"debian.sh --arch 'amd64' out/ 'bookworm'", 28.2, true},
		{"RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates tzdata && rm -rf " +
			"/var/lib/apt/lists/*", 3.2, true},
		{"WORKDIR /app", 0, false}, {"COPY locales ./locales", 2.7, true},
		{"COPY --from=build /out/api /app/api", 11.7, false},
		{"COPY migrations ./migrations", 2, false}, {"ENV GOMEMLIMIT=400MiB TZ=UTC", 0, false}, {"USER 10001", 0, false},
		{"EXPOSE 8080/tcp", 0, false}, {`ENTRYPOINT ["/app/api"]`, 0, false}, {`CMD ["serve"]`, 0, false},
	} {
		layer := html.Layer{Command: l.command, Bytes: int64(l.bytes * mega), Known: l.known}
		if l.bytes > 0 {
			layer.Digest = digestOf(l.command)
		}
		out.Layers = append(out.Layers, layer)
	}

	return out
}

func trash() html.Trash {
	out := html.Trash{Next: "?after=7", MayEmpty: true}
	for i, d := range []client.Deleted{
		{Repository: "platform/api", Tag: "2.13.5", Digest: digestOf("5"), By: "mira"},
		{Repository: "platform/api", Tag: "nightly", Digest: digestOf("6"), By: "policy"},
		{
			Repository: "research/experiments/vision/segmentation-baseline", Tag: "run-20261201-184233-lr0.0003-seed7",
			Digest: digestOf("7"), By: "maria.hernandez@example.org",
		},
		{Repository: "web/storefront", Digest: digestOf("8"), By: "ci-web"},
		{Repository: "web/old-shop", By: "tomas"},
	} {
		d.Time = ago(time.Duration(i*i) * day)
		d.Bytes = int64(i*i*40+48) * mega
		d.Until = d.Time.Add(14 * day)
		d.Taken = i == 1
		out.Items = append(out.Items, html.TrashItem{Deleted: d, MayRestore: i != 3, MayPurge: i < 3})
	}
	return out
}

func activity() html.Activity {
	out := html.Activity{Live: true, Older: "7"}
	for i, e := range []html.Event{
		{Who: "ci-deploy", Action: "PUT manifest", Repository: "platform/api", Tags: []string{
			"2.14.0", "2.14", "2", "latest",
		}, Address: "10.20.3.14"},
		{Who: "10.20.7.31", Action: "POST login", Status: 401, Target: "admin", Times: 23, Address: "10.20.7.31"},
		{Who: "mira", Action: "POST /api/v1/access/grant", Target: "ci-web push web/**", Address: "@"},
		{Who: "ci-web", Action: "PUT manifest", Status: 403, Repository: "platform/api", Times: 3, Address: "10.20.3.15"},
		{Who: "tomas", Action: "POST /api/v1/images/delete", Repository: "infra/dns", Tags: []string{
			"1.11.9",
		}, Address: "2001:db8::6d1f"},
		{Who: "ci-web", Action: "PUT manifest", Repository: "web/storefront", Tags: []string{
			"2026.12.17-3",
		}, Address: "10.20.3.15"},
		{Who: "jun", Action: "POST /api/v1/policy/set", Status: 403, Target: "web/**", Times: 1, Address: "10.20.1.9"},
		{
			Who: "maria.hernandez@example.org", Action: "PUT manifest",
			Repository: "research/experiments/vision/segmentation-baseline", Digest: digestOf("9"), Address: "10.20.1.77",
		},
		{Who: "bob", Action: "POST /api/v1/access/change", Status: 403, Times: 2, Address: "10.20.1.4"},
		{Who: "mira", Action: "POST /api/v1/policy/set", Target: "web/** (keep-versions 10, no quota)", Address: "@"},
		{Who: "mira", Action: "POST /api/v1/repository/rename", Repository: "web/a", Target: "web/a web/b", Address: "@"},
		{Action: "DELETE retention", Repository: "web/admin", Tags: []string{"pr-17", "pr-18"}},
		{Who: "mira", Action: "POST /api/v1/cluster/drain", Target: "fir", Address: "@"},
	} {
		e.Time, e.Node = ago(time.Duration(i*i*i)*9*time.Minute), "cedar"
		out.Events = append(out.Events, e)
	}

	return out
}

func subjects() []html.Subject {
	pull := []client.Grant{{Right: "pull", Pattern: "**"}}
	secrets := make([]client.Secret, 1)
	out := []html.Subject{
		{Name: "jun", Kind: "user", Groups: []string{"research"}, Provider: "corp-ldap"},
		{Name: "mira", Kind: "user", Self: true, Groups: []string{"platform", "ops"}, Grants: []client.Grant{
			{Right: "admin", Pattern: "**"}, {Right: "delete", Pattern: "platform/**"},
		}, Tokens: []client.PersonalToken{
			{Name: "laptop", State: "active", Expires: time.Now().Add(80 * day)},
			{Name: "staging-cluster", State: "expiring", ReadOnly: true, Expires: time.Now().Add(3 * day)},
			{Name: "old-laptop", State: "expired", Expires: ago(9 * day)},
		}},
		{Name: "maria.hernandez@example.org", Kind: "user", Provider: "corp-sso", Bound: true, Grants: []client.Grant{{
			Right: "push", Pattern: "research/experiments/**",
		}}},
		{Name: "tomas", Kind: "user", Disabled: true, Grants: pull},
		{Name: "visitor", Kind: "user"},
		{Name: "ci-deploy", Kind: "robot", Secrets: secrets, State: "expiring", Expires: ago(-5 * day),
			Grants: []client.Grant{
				{Right: "push", Pattern: "platform/**"}, {Right: "push", Pattern: "payments/**"},
				{Right: "pull", Pattern: "infra/build-tools"},
			}},
		{Name: "ci-web", Kind: "robot", Secrets: secrets, State: "expired", Expires: ago(2 * day), Grants: []client.Grant{{
			Right: "push", Pattern: "web/**",
		}}},
		{Name: "nightly-backup", Kind: "robot", Secrets: secrets, Grants: pull},
		{Name: "github-actions", Kind: "robot", Grants: []client.Grant{{Right: "push", Pattern: "web/admin"}}},
		{Name: "group:ops", Kind: "group", Members: []string{"mira"},
			Grants: []client.Grant{{Right: "admin", Pattern: "**"}}},
		{Name: "group:platform", Kind: "group", Members: []string{
			"mira", "tomas",
		}, Grants: []client.Grant{{Right: "push", Pattern: "platform/**"}}},
		{Name: "anonymous", Kind: "public"},
	}

	for i, s := range out {
		out[i].Title = strings.TrimPrefix(s.Name, "group:")
	}
	return out
}

// access returns the tab of the Access page that lists one kind of subject.
func access(kind string) html.Access {
	out := html.Access{
		MayChange: true, Kind: kind, Question: html.Question{Right: "push"}, Rights: client.RightNames,
		Providers: []html.Provider{{Name: "corp-ldap", Type: "LDAP", Address: "ldaps://ldap.example.org"}, {
			Name: "corp-sso", Type: "OpenID Connect", Address: "https://sso.example.org/realms/corp",
		}},
		Tabs: []html.Tab{
			{Kind: "user", Title: "Users", Count: 5}, {Kind: "robot", Title: "Robots", Count: 4},
			{Kind: "group", Title: "Groups", Count: 2},
			{Kind: "public", Title: "Public", Count: 1}, {Kind: "provider", Title: "Providers", Count: 2},
		},
	}
	for _, s := range subjects() {
		if s.Kind == kind {
			out.Subjects = append(out.Subjects, s)
		}
	}
	return out
}

// accessWithCheck returns the Access page with the result of a permission check.
func accessWithCheck(q html.Question) html.Access {
	out := access("user")
	out.Question, out.Question.Asked = q, true
	return out
}

func cluster() html.Cluster {
	c := html.Cluster{Self: "cedar", MayCheck: true, Checked: true, Passed: 58, Findings: []client.Finding{
		{
			Node: "fir", Level: "warning", Message: "the disk is nearly full: 31 GiB free, 20 GiB of it reserved",
			Remedy: "`pier storage gc --now` frees 12 GiB of deleted images and other garbage; " +
				"or delete images (`pier storage du` shows the largest repositories) or enlarge the disk; --disk-reserve sets how much space is kept free",
		},
		{
			Node: "elm", Level: "problem", Message: "the certificate expired at 2026-12-18T17:40:00Z",
			Remedy: "replace the files with a valid certificate and its key, or see the log for errors of the ACME server",
		},
	}}
	c.Status = client.Status{
		TakesPushes:   true,
		CanFail:       2,
		LayersCanFail: 4,
		Replicas:      5,
		Room:          11 << 30,
		Nodes:         healthyNodes("alder", "birch", "cedar", "elm", "fir"),
	}
	c.Nodes[0].Role = "leader"
	c.Nodes[3].BlobsMissing = 1238
	c.Nodes[3].Started = ago(6 * time.Minute)

	c.Day = &html.Day{FullNode: "fir", FullIn: 9 * day, LastBackup: ago(7 * time.Hour)}
	for i := range int64(96) {
		c.Day.Pushes = append(c.Day.Pushes, max(0, 30-(i-60)*(i-60)/20)*(1+i%3))
		c.Day.Pulls = append(c.Day.Pulls, 40+max(0, 900-(i-64)*(i-64))+i*i%70)
		c.Day.DiskUse = append(c.Day.DiskUse, 88+i/20)
	}
	c.Nodes[4].DiskFree = 31 << 30
	c.Invites = []client.OpenInvite{{ID: "3f227cd1404b", By: "mira", Expires: time.Now().Add(time.Hour)}}
	return c
}

func healthyNodes(names ...string) []client.NodeStatus {
	var nodes []client.NodeStatus
	for _, name := range names {
		nodes = append(nodes, client.NodeStatus{
			ID:       name,
			Name:     name,
			API:      name + ":5000",
			Version:  "0.9.0",
			State:    "alive",
			DiskFree: 410 << 30,
			Started:  ago(23 * day),
		})
	}
	return nodes
}

// serve starts a server that renders each example at the path /NAME.
func serve(t *testing.T, all []example) *httptest.Server {
	t.Helper()

	pages, err := html.New()
	if err != nil {
		t.Fatal(err)
	}

	mux := http.NewServeMux()
	mux.HandleFunc(html.Assets, pages.ServeAsset)
	for _, e := range all {
		mux.HandleFunc("/"+e.name, func(w http.ResponseWriter, r *http.Request) {
			frame := html.Frame{
				Host: "registry.lan", Node: "cedar", Version: "0.9.0", User: "mira", Closed: true, Admin: true, Path: "/",
				Account: true, Preferences: html.PreferencesOf(r),
			}
			if e.change != nil {
				e.change(&frame)
			}

			page, err := pages.Render(frame, e.body)
			if err != nil {
				t.Error(err)
			}
			pages.Write(w, r, http.StatusOK, page)
		})
	}

	s := httptest.NewServer(mux)
	t.Cleanup(s.Close)
	return s
}

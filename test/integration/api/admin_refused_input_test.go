package api

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"pier/api/apierr"
	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// schema is the part of an OpenAPI schema that says where a request has texts and lists.
type schema struct {
	Ref        string `json:"$ref"`
	AllOf      []schema
	Type       any
	Items      *schema
	Properties map[string]schema
}

type openAPI struct {
	Paths map[string]struct {
		Post struct {
			RequestBody struct {
				Content map[string]struct{ Schema schema }
			}
		}
	}
	Components struct{ Schemas map[string]schema }
}

func readOpenAPI(f *apitest.Fixture) (document openAPI) {
	text, err := os.ReadFile("../../../api/admin/openapi.json")
	f.Must(nil, err)
	f.Must(nil, json.Unmarshal(text, &document))
	return document
}

// bodies returns a request body for each string in a schema, in which only that string is set.
func (d openAPI) bodies(s schema, value string) (bodies []any) {
	switch {
	case s.Ref != "":
		return d.bodies(d.Components.Schemas[strings.TrimPrefix(s.Ref, "#/components/schemas/")], value)
	case s.Type == "string":
		return []any{value}
	case s.Items != nil:
		for _, item := range d.bodies(*s.Items, value) {
			bodies = append(bodies, []any{item})
		}
	}

	for _, part := range s.AllOf {
		bodies = append(bodies, d.bodies(part, value)...)
	}
	for name, property := range s.Properties {
		for _, field := range d.bodies(property, value) {
			bodies = append(bodies, map[string]any{name: field})
		}
	}
	return bodies
}

// An administrator puts a secret into each text field of each call.
func TestNoResponseOrAuditLineRepeatsAMisplacedSecret(t *testing.T) {
	const marker = "QQQQQQQQQQQQ"

	// Neither secret may pass for a host name, which the node would look up.
	secrets := []string{"AGE-SECRET-KEY-1" + strings.Repeat(marker, 5) + "!", "https://pier:" + marker + "@192.0.2.1"}

	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, apitest.Audits(t, false))
		f.User("root")
		document := readOpenAPI(f)

		refused := 0
		for path, item := range document.Paths {
			// These calls ignore their input, and would end the test's access.
			if path == client.DisableAccess.Path || strings.HasPrefix(path, "/cluster/") {
				continue
			}

			for _, secret := range tier.Pick(secrets[:1], secrets) {
				for _, body := range document.bodies(item.Post.RequestBody.Content["application/json"].Schema, secret) {
					time.Sleep(time.Second) // The audit log limits the rate of refusals.

					got := f.Admin(path, body)
					if got.StatusCode < 400 {
						continue
					}

					refused++
					if strings.Contains(strings.ToUpper(string(got.Content)), marker) {
						t.Errorf("the refusal of %s with %v repeats the secret: %s", path, body, got.Content)
					}
				}
			}
		}

		lines := f.Nodes[0].AuditLines()
		if refused < 100 || len(lines) < 100 {
			t.Fatalf("%d calls were refused and %d recorded, want at least 100 each", refused, len(lines))
		}
		for _, line := range lines {
			if strings.Contains(strings.ToUpper(fmt.Sprint(line)), marker) {
				t.Errorf("the audit log has a secret: %+v", line)
			}
		}
	})
}

// Each of the first three tags is valid, and together they look like the beginning of a private key.
func TestValuesCannotHideAChangeFromTheAuditLog(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, apitest.Audits(t, false))
		d, _ := f.PushImage(f.Nodes[0], "app", "1", "")
		f.User("root")

		tags := []string{"a-----BEGIN", "PRIVATE", "KEY-----", "prod"}
		var deleted []map[string]string
		for _, tag := range tags {
			deleted = append(deleted, map[string]string{"tag": tag})
		}

		for _, call := range []struct {
			path string
			body map[string]any
			want string
		}{
			{"/tag/set?repository=app", map[string]any{"repository": "app", "digest": d, "tags": tags}, " prod"},
			{"/images/delete?repository=app", map[string]any{"repository": "app", "tags": deleted}, ",prod"},
			{"/policy/set", map[string]any{"pattern": "app", "immutable": tags, "keep_last": 1}, "keep-last 1)"},
			{"/policy/remove", map[string]any{"pattern": "app"}, "keep-last 1)"},
		} {
			f.Want(f.Admin(call.path, call.body), 200, "")
			wantLastTarget(t, f, call.path, call.want)
		}

		// Nothing has validated the name in a refused call, so even a comma doesn't end a password there.
		f.Want(f.Admin("/access/user/add", map[string]any{"name": "https://me:a,b@192.0.2.1"}), 400, apierr.Invalid)
		wantLastTarget(t, f, "/access/user/add", "https://***@192.0.2.1")
	})
}

// wantLastTarget waits until the audit log ends with a call whose target has the given suffix.
func wantLastTarget(t *testing.T, f *apitest.Fixture, call, suffix string) {
	t.Helper()
	path, _, _ := strings.Cut(call, "?")

	apitest.Eventually(t, func() error {
		lines := f.Nodes[0].AuditLines()
		if len(lines) == 0 {
			return fmt.Errorf("the audit log is empty, want a line for %s", path)
		}

		last := lines[len(lines)-1]
		if !strings.HasSuffix(last.Action, path) || !strings.HasSuffix(last.Target, suffix) {
			return fmt.Errorf("the last audit line = %+v, want %s with a target that ends in %q", last, path, suffix)
		}
		return nil
	})
}

func TestRefusedCallIsRecordedWithoutItsValues(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, apitest.Audits(t, false))
		f.User("root")

		// Nothing could tell that this is a password.
		settings := &client.LDAP{URLs: []string{"ldaps://ldap.example"}, Base: "dc=example", BindDN: "correct horse"}
		request := client.ProviderRequest{Provider: client.Provider{Name: "corp", LDAP: settings}}
		f.Want(f.Admin(client.AddProvider.Path, request), 400, apierr.Invalid)

		apitest.Eventually(t, func() error {
			lines := f.Nodes[0].AuditLines()
			if want := "corp ldap url bind-dn base"; len(lines) == 0 || lines[len(lines)-1].Target != want {
				return fmt.Errorf("the audit log = %+v, want it to end with the target %q", lines, want)
			}
			return nil
		})
	})
}

func TestDenseRequestIsRefusedBeforeItIsDecoded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")

		for path, body := range map[string]string{
			"/policy/test":                 `{"pattern":"**","retention":[` + strings.Repeat("{},", 170_000) + `{}]}`,
			"/in-use/test":                 `{"images":[` + strings.Repeat("0,", 1_000_000) + `0]}`,
			"/access/robot/add":            `{"grants":[` + strings.Repeat("0,", 250_000) + `0]}`,
			"/tags/restore?repository=app": `{"tags":[` + strings.Repeat("{},", 170_000) + `{}]}`,
		} {
			got := f.Want(f.Do("POST", client.Prefix+path, body, f.As("root")), 413, apierr.Unsupported)
			if !strings.Contains(string(got.Content), "too many elements") {
				t.Errorf("POST %s = %s, want a refusal for its many elements", path, got.Content)
			}
		}
	})
}

func TestInputOutsideItsPlaceIsRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.PushImage(f.Nodes[0], "app", "1", "")
		f.User("root")

		const deletion = `{"repository":"app","tags":[{"tag":"1"}]}`
		for _, request := range []struct{ method, target, body string }{
			{"GET", "/tags?repository=app&pattern=pr-*", ""},
			{"GET", "/tags?repository=app&digest=" + apitest.SomeDigest, ""},
			{"GET", "/tags?repository=app&tag=1&tag=2", ""},
			{"GET", "/tags?repository=app", `{"tag":"pr-*"}`},
			{"GET", "/trash?repository=app", ""},
			{"GET", "/repositories?repository=app", ""},
			{"POST", "/images/delete?repository=app&dry_run=true", deletion},
			{"POST", "/images/delete?repository=app", deletion + deletion},
			{"POST", "/repository/delete?repository=app", `{"repository":"app","to":"b"}`},
			{"POST", "/policy/remove", `{"pattern":"app","keep_last":1}`},
			{"POST", "/policy/run?repository=app", `{}`},
			{"POST", "/upstream/sync", `{"name":"hub.lan","force":true}`},
		} {
			f.Want(f.Do(request.method, client.Prefix+request.target, request.body, f.As("root")), 400, apierr.Invalid)
		}

		f.Want(f.Do("GET", "/v2/app/manifests/1", nil, f.As("root")), 200, "")
	})
}

func TestResponsesSayWhatScriptsNeedToKnow(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, apitest.Audits(t, false))
		released, _ := f.PushImage(f.Nodes[0], "team/app", "v1", "")
		f.PushImage(f.Nodes[0], "team/app", "a", `,"artifactType":"a/b"`)
		f.User("root")
		f.User("ci", "pull:team/**", "delete:team/**")
		f.Want(f.Admin("/policy/set", client.Policy{Pattern: "team/**", Immutable: []string{"v*"}}), 200, "")

		deletion := fmt.Sprintf(`{"repository":"team/app","digest":%q}`, released)
		moved := `{"repository":"team/app","tags":[{"tag":"a"},{"tag":"v1","digest":"` + apitest.SomeDigest + `"}]}`
		for _, request := range []struct{ user, target, body, want string }{
			{"root", "/repositories", "", `"reclaimable":-1`},
			{"root", "/repositories?reclaimable=true", "", `"reclaimable":0`},
			{"root", "/audit?only=pulls", "", `"without_pulls":["node-0"]`},
			{"root", "/audit?repository=team/**", "", `"repository":"team/app"`},
			{"root", "/audit?repository=other/**", "", `"lines":[]`},
			{"root", "/audit?repository=team/app:v1", "", `"code":"INVALID"`},
			{"ci", "/images/delete?repository=team/app", deletion, `"detail":{"rule":"immutable"}`},
			{"root", "/images/delete?repository=team/app", moved, `{"deleted":1,"moved":["v1"]}`},
			{"root", "/images/delete?repository=team/app", deletion, `"deleted":1`},
		} {
			method := "GET"
			if request.body != "" {
				method = "POST"
			}

			got := f.Do(method, client.Prefix+request.target, request.body, f.As(request.user))
			if !strings.Contains(string(got.Content), request.want) {
				t.Errorf("%s %s = %s, want %s", method, request.target, got.Content, request.want)
			}
		}
	})
}

package client

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestRequestsAreDecodedWithoutLoss(t *testing.T) {
	march := time.Date(2027, time.March, 1, 0, 0, 0, 0, time.UTC)

	for body, want := range map[string]any{
		`{"pattern":"a","permission":"pull"}`:       Grant{Pattern: "a", Right: "pull"},
		`{"Pattern":"a","keep_tags":null,"used":1}`: Policy{Pattern: "a", Used: 1},
		`{"pattern":"a","quota":"1KiB"}`:            Policy{Pattern: "a", Quota: 1024},
		`{"name":"a","owner":"b","quota":1024}`:     NamespaceRequest{Name: "a", Owner: "b", Quota: "1024B"},
		`{"pattern":"a","quota":7}`:                 Policy{Pattern: "a", Quota: 7},
		`{"name":"a","settings":{"limit":1024}}`:    UpstreamRequest{Name: "a", Settings: UpstreamSettings{"limit": "1024"}},
		`{"name":"a","groups":[],"disabled":false}`: PrincipalChange{Name: "a", Groups: &[]string{}, Disabled: new(false)},
		`{"since":"2027-03-01","limit":"5"}`:        AuditRequest{Since: march, Limit: 5},
		`{"pattern":"a","remove":false,"trust":[]}`: PolicyTest{
			Policy: Policy{Pattern: "a", Trust: []string{}, Unset: []string{"trust"}, SwitchedOff: []string{"trust"}},
		},
	} {
		got := reflect.New(reflect.TypeOf(want))
		err := DecodeRequest([]byte(body), got.Interface())
		if err != nil || !reflect.DeepEqual(got.Elem().Interface(), want) {
			t.Errorf("DecodeRequest(%s) = %+v, %v, want %+v", body, got.Elem(), err, want)
		}
	}
}

func TestRequestsThatWouldLoseInputAreRefused(t *testing.T) {
	for body, want := range map[string]string{
		``:                                   "one JSON object",
		`{"pattern":"a"} {"keep_last":1}`:    "one JSON object",
		`["a"]`:                              "want an object",
		`{}`:                                 "pattern is required",
		`{"pattern":"a","keeplast":1}`:       `unknown field "keeplast"; the fields are pattern, namespace,`,
		`{"pattern":"a","PATTERN":"b"}`:      `"pattern" is repeated`,
		`{"pattern":"a","quota":"7"}`:        "needs a unit",
		`{"pattern":"a","quota":"1,5TB"}`:    "without a comma",
		`{"pattern":"a","keep_last":"1"}`:    "keep_last: want a whole number",
		`{"pattern":"a","keep_last":0}`:      `send "unset": ["keep-last"]`,
		`{"pattern":"a","keep_last":null}`:   `send "unset": ["keep-last"]`,
		`{"pattern":"a","KEEP_LAST":0}`:      `send "unset": ["keep-last"]`,
		`{"pattern":"a","quota":"lots"}`:     "quota: want a size",
		`{"pattern":"a","quota":-1}`:         "quota: want a size",
		`{"pattern":"a","retention":[{}]}`:   "retention: entry 1: tags is required",
		`{"pattern":"a","retention":[null]}`: "retention: entry 1: tags is required",
	} {
		if err := DecodeRequest([]byte(body), &Policy{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("DecodeRequest(%s) = %v, want an error with %q", body, err, want)
		}
	}

	err := DecodeRequest([]byte(`{"name":"a","settings":{"ttl":"1h","t\u0074l":"2h"}}`), &UpstreamRequest{})
	if want := `settings: "ttl" is repeated`; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("DecodeRequest with a repeated key in a map = %v, want an error with %q", err, want)
	}

	for _, query := range []string{"tag=a&tag=b", "repository=a;tag=b", "tag=%zz"} {
		if got, err := DecodeQuery(query); err == nil {
			t.Errorf("DecodeQuery(%q) = %s, want an error", query, got)
		}
	}
}

// A request that DecodeRequest accepts means the same to encoding/json, apart from the additional spellings.
func FuzzDecodeRequest(f *testing.F) {
	f.Add(`{"provider":{"name":"a","ldap":{"urls":["ldaps://a"],"base":"dc=a","groups":{"map":{"a":"b"}}}}}`)

	f.Fuzz(func(t *testing.T, body string) {
		var got, want ProviderRequest
		if DecodeRequest([]byte(body), &got) != nil {
			return
		}

		if err := json.Unmarshal([]byte(body), &want); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("DecodeRequest(%q) = %+v, want %+v, %v", body, got, want, err)
		}
	})
}

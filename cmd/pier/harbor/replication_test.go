package harbor

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
)

func TestPushRulesBecomeExportCommands(t *testing.T) {
	const defaults = `{"name":"r","enabled":true,"override":true,"dest_registry":{"id":2,"url":"https://dr.lan"},`
	filters := func(name, tag string) string {
		return `"filters":[{"type":"name","value":"` + name + `"},{"type":"tag","value":"` + tag + `"}]`
	}
	flattened := func(levels, name string) string {
		return `"dest_namespace":"n","dest_namespace_replace_count":` + levels + "," + filters(name, "")
	}

	// The names are those that replaceNamespace in Harbor's src/controller/replication/flow gives.
	tests := []struct {
		rule    string
		want    []string
		comment string
	}{
		{rule: `"trigger":{"type":"event_based"}`, want: []string{`'shop/**' 'web/**' --follow`}},
		{rule: filters("s*/app", "{v*,latest}"), want: []string{`shop/app:latest 'shop/app:v*'`}},
		{rule: flattened("0", "shop/a/*"), want: []string{`'shop/a/*' --as n/shop/a`}},
		{rule: flattened("1", "shop/a/b"), want: []string{`shop/a/b --as n/a/b`}},
		{rule: flattened("1", ""), want: []string{`'shop/**' --as n`, `'web/**' --as n`}},
		{rule: flattened("-1", "shop/a/b"), want: []string{`shop/a/b --as n/b`}},
		{rule: flattened("-1", "shop/a/*"), want: []string{`'shop/a/*' --as n`}},
		{rule: flattened("-1", "shop/**"), want: []string{`'shop/**' --as n`}, comment: "nested repositories"},
		{rule: flattened("2", "shop/**"), comment: "can't flatten"},
		{rule: filters("shop/[ab]", ""), comment: "no equivalent"},
		{rule: filters("other/**", ""), comment: "match no project"},
		{rule: `"filters":[{"type":"tag","decoration":"excludes","value":"dev"}]`, comment: "neither exclude"},
		{rule: `"filters":[{"type":"label","value":["approved"]}]`, comment: "nor select labels"},
		{rule: `"enabled":false`, comment: "disabled"},
		{rule: `"dest_registry":{"id":0}`, comment: "mirrors"},
		{rule: `"dest_registry":{"url":"https://dr.lan/$(reboot)"}`, comment: "URL"},
		{rule: `"override":false,` + filters("web/a", ""), want: []string{"web/a"}, comment: "--dry-run first"},
		{
			rule: `"dest_registry":{"credential":{"access_key":"robot$it's"}},` + filters("web/a", ""),
			want: []string{`web/a --user 'robot$it'\''s' --password-file secrets/registry-2.password`},
		},
	}

	for _, test := range tests {
		var r replicationRule
		if err := json.Unmarshal([]byte(defaults+test.rule+"}"), &r); err != nil {
			t.Fatal(err)
		}

		translated := newTranslation(nil)
		translated.projects = []project{{Name: "shop"}, {Name: "web"}}
		translated.addReplication(r)

		var got []string
		for _, export := range translated.Exports {
			got = append(got, strings.TrimPrefix(export.Command, "pier export https://dr.lan "))
		}

		comments := translated.global.Omitted
		hasComment := len(comments) == 1 && test.comment != "" && strings.Contains(comments[0], test.comment)
		if !slices.Equal(got, test.want) || (!hasComment && len(comments)+len(test.comment) > 0) {
			t.Errorf("the rule %s became %q with the comments %q, want %q and %q",
				test.rule, got, comments, test.want, test.comment)
		}
	}
}

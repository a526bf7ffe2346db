//go:build e2e

package browser

import (
	"strings"

	"pier/api/ui/html"
)

func connectExamples() []example {
	const host = "registry.lan:5000"
	fingerprint := strings.TrimPrefix(digestOf("ca"), "sha256:")
	anonymous := func(f *html.Frame) { f.User, f.Admin, f.Account = "", false, false }

	all := []example{
		{"connect-trusted", html.Connect{Host: "registry.example.org"}, anonymous},
		{"connect-plain", html.Connect{Host: host, Plain: true, Repository: "hello"}, nil},
		{"connect-wrong-name", html.Connect{Host: "[fd00::1]", Fingerprint: fingerprint, WrongName: true}, anonymous},
	}
	for _, tab := range (html.Connect{}).Tabs() {
		page := html.Connect{Client: tab.ID, Host: host, Fingerprint: fingerprint, Repository: "team/hello"}
		all = append(all, example{"connect-" + tab.ID, page, nil})
	}
	return all
}

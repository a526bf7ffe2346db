package node

import (
	"testing"

	"pier/cmd/pier/config"
)

func TestPublicURLComesFromSettingOrFirstHostName(t *testing.T) {
	names := []string{"r.lan", "other.lan"}
	proxies := []string{"10.0.0.0/8"}

	for _, test := range []struct {
		settings     config.Access
		listen, want string
	}{
		{config.Access{}, "http://127.0.0.1:5000", ""},
		{config.Access{Hostnames: names}, "https://[::]:5000", "https://r.lan:5000"},
		{config.Access{Hostnames: names}, "https://[::]:443", "https://r.lan"},
		{config.Access{Hostnames: names, TrustedProxies: proxies}, "http://[::]:5000", ""},
		{config.Access{PublicURL: "https://p.lan/", TrustedProxies: proxies}, "http://[::]:5000", "https://p.lan"},
	} {
		if got := publicURL(test.settings, test.listen); got != test.want {
			t.Errorf("publicURL(%+v, %s) = %q, want %q", test.settings, test.listen, got, test.want)
		}
	}
}

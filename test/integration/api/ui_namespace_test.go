package api

import (
	"testing"

	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
)

func TestNamespacePageGathersItsSettings(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, n, root, olga := startWithOwner(t)
		f.User("quinn", "pull:pay/**", "pull:rival/**")
		quinn := logIn(f, n, "quinn")

		add := func(path string, fields ...string) {
			t.Helper()
			if a := submit(f, n, path, root, append(fields, "current=root's-password")...); a.StatusCode >= 400 {
				t.Fatalf("submitting the form %s failed: %s", path, a.Content)
			}
		}
		add("/-/limits", "allow=ci.test")
		add("/-/policy", "pattern=**", "undo=30d")
		for _, team := range []string{"pay", "rival"} {
			name, namespace := "name="+team+"-ci", "namespace="+team
			add("/-/access/robot", name, namespace)
			add("/-/signer/add", "name=build", namespace, "keys="+cosign.NewKey().Public())
			add("/-/trust", name, "robot="+team+"-ci", "issuer=https://ci.test", "audience=pier", "claims=sub=a")
			add("/-/webhook/add", name, namespace, "url=https://ci.test", "registry=registry.test")
			add("/-/policy", "pattern="+team+"/**", namespace, "tags=pr-*", "keep-last=5")
		}

		const preset = `type="hidden" name="namespace" value="pay"`
		for tab, texts := range map[string][]string{
			"access":   {"/-/access/olga", "/-/access/quinn", "/-/access/pay-ci", "/-/trust?name=pay-ci", preset},
			"policies": {"30d", "5 for pr-*", "!" + preset},
			"webhooks": {"/-/webhook?name=pay-ci", "/-/webhook/edit?namespace=pay"},
			"signers":  {"pay/build", preset},
			"activity": {"pay-ci"},
		} {
			path := "/pay/?tab=" + tab
			texts = append(texts, `href="`+path+`" aria-current="page"`, "!rival")

			f.See(n, path, 200, olga, texts...)
			f.See(n, path, 200, root, texts...)
			f.See(n, path, 403, quinn)
		}

		f.See(n, "/pay/", 200, quinn, `href="/pay/app"`, "!?tab=")
		f.See(n, "/pay/?tab=none", 400, olga)

		f.Grant("olga", "pull:rival/**")
		f.See(n, "/rival/?tab=access", 403, olga)
	})
}

func TestOwnersReachAnEmptyNamespace(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, n, root, olga := startWithOwner(t)
		f.User("sam", "owner:shop/**")
		sam := logIn(f, n, "sam")

		f.See(n, "/", 200, sam, "Nothing has been pushed yet", `href="/shop/"`)
		f.See(n, "/shop/", 200, sam, "/shop/app:1.0", "?tab=access")
		f.See(n, "/shop/?tab=access", 200, root, "/-/access/sam")
		f.See(n, "/shop/", 403, olga)
		f.See(n, "/shop/typo", 404, sam)
	})
}

package api

import (
	"testing"

	"pier/api/client"
	"pier/test/kit/bubble"
)

func TestNamespacePagesManageOwnersAndLimits(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, n, root, olga := startWithOwner(t)

		fields := []string{"name=factory", "owner=group:crew", "quota=1GiB", "to=/-/namespaces"}
		f.Seen(submit(f, n, "/-/namespace/add", olga, fields...), 403)
		f.Seen(submit(f, n, "/-/namespace/add", root, fields...), 200, "crew has no known members")
		f.See(n, "/-/namespaces", 200, root, `href="/factory/"`, "group:crew", "0 B of 1", "Add namespace")
		f.See(n, "/factory/", 200, root, "No repositories yet")
		f.See(n, "/-/namespaces", 200, olga, `href="/pay/"`, "!factory", "!Add namespace")

		f.Seen(submit(f, n, "/-/access/robot", olga, "name=pay-ci", olgasPassword), 200)
		f.Seen(submit(f, n, "/-/limits", root, "robot-lifetime=7d", "allow=ci.test"), 200, "pay-ci outlives the limit")
		for _, path := range []string{"/-/limits", "/-/access/pay-ci", "/pay/?tab=access"} {
			f.See(n, path, 200, olga, "within 7d")
		}
		f.WantHeader(submit(f, n, "/-/limits", root, "robot-lifetime="), "Location: /")
		f.See(n, "/-/limits", 200, olga, "no maximum lifetime")

		f.Want(f.Admin(client.AddTrustRule.Path, client.TrustRequest{Rule: client.TrustRule{
			Name: "pay-ci", Robot: "pay-ci", Issuer: "http://ci.test", Audience: "pier", AnyJob: true, Insecure: true,
		}}), 200, "")
		f.See(n, "/pay/?tab=access", 200, olga, "allows plain HTTP")

		revoked := submit(f, n, "/-/access/revoke", root, "subject=olga", "right=owner", "pattern=pay/**", "to=/pay/")
		f.Seen(revoked, 200, "pay-ci remains; replace its secret on the Access page", `href="/pay/"`)
	})
}

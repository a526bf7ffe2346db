package api

import (
	"testing"

	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestWebhookFormSubscribesToNewFindings(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, n, root, _ := startWithOwner(t)

		const checked = `name="in_use" value="true" checked`
		edit := func() apitest.Answer { return f.Do("GET", "/-/webhook/edit?name=chat", nil, "Cookie: "+root) }
		fields := []string{"name=chat", "url=https://a.test", "registry=a.test", "format=slack", "severity=high"}

		f.Seen(submit(f, n, "/-/webhook/add", root, append(fields, "in_use=true")...), 200,
			"image.vulnerable", "Only images in use")
		f.Seen(edit(), 200, `<option value="high" selected>`, checked)

		f.Want(submit(f, n, "/-/webhook/set", root, append(fields, "types=image.vulnerable")...), 303, "")
		f.Seen(edit(), 200, `<option value="high" selected>`, "!"+checked)
	})
}

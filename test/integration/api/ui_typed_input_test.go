package api

import (
	"fmt"
	"mime"
	"net/url"
	"strings"
	"testing"
	"time"

	"pier/internal/units"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestFileNamesKeepTheirScript(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		long := strings.Repeat("書", 80) + ".xlsx"

		for given, want := range map[string]string{
			"résumé.pdf":             "résumé.pdf",
			"می\u200cخواهم\u200f.md": "می\u200cخواهم\u200f.md",
			long:                     long,
			"a\u202efdp.exe":         "a fdp.exe",
			"a\r\nb":                 "a  b",
		} {
			model := pushModel(f, "model", "1", titledLayer(given))
			f.See(f.Nodes[0], "/model:1", 200, "", ">"+want+"</a>")

			download := f.Want(f.Do("GET", fmt.Sprintf("/-/file/model@%s?layer=0", model.Digest), nil), 200, "")
			_, parameters, err := mime.ParseMediaType(download.Header.Get("Content-Disposition"))
			if got := parameters["filename"]; err != nil || got != want {
				t.Errorf("the file %q is saved as %q (error %v), want %q", given, got, err, want)
			}
		}
	})
}

func TestTheAuditLogKeepsEveryScript(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, apitest.Audits(t, false))
		f.User("root", "admin:**")
		root := logIn(f, f.Nodes[0], "root")

		const reason = "не вызывается, 未使用, שרת\u200f"
		submit(f, f.Nodes[0], "/-/allowlist/add", root, "id=CVE-1", "pattern=a", "expires=9d", "reason="+reason)

		since := url.QueryEscape(units.FormatTime(time.Now()))
		f.See(f.Nodes[0], "/-/activity?since="+since, 200, root, reason)

		table := string(f.Do("GET", "/-/activity.csv", nil, "Cookie: "+root).Content)
		if !strings.HasPrefix(table, "\ufefftime,") || !strings.Contains(table, reason) {
			t.Errorf("the CSV file is %q, want a byte order mark and the reason %q", table, reason)
		}
	})
}

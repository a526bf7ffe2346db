package disk

import (
	"os"
	"strconv"
	"strings"
	"testing"
)

// Users' HAProxy configurations look for the text of ErrHangs in the response of /readyz, so it must not change.
func TestHAProxyRecognizesErrHangs(t *testing.T) {
	manual, err := os.ReadFile("../../docs/guides/proxies.md")
	if err != nil {
		t.Fatal(err)
	}

	if want := "expect ! string " + strconv.Quote(ErrHangs.Error()); !strings.Contains(string(manual), want) {
		t.Errorf("the manual's HAProxy configuration lacks %s", want)
	}
}

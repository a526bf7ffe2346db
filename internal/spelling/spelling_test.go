package spelling

import "testing"

func TestCorrectSuggestsOnlySimilarNames(t *testing.T) {
	for name, want := range map[string]string{
		"paymnets": "payments", "taem": "team", "devs": "dev", "qb": "qa", "ops": "", "payroll": "", "": "",
	} {
		if got := Correct(name, "qc", "qa", "payments", "team", "dev"); got != want {
			t.Errorf("%q is corrected to %q, want %q", name, got, want)
		}
	}
}

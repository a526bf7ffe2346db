package golden

import "testing"

func TestOnlyAdditionsAreCompatible(t *testing.T) {
	released := []byte(`[{"Size":5000000000}]`)

	for change, test := range map[string]struct {
		check      func([]byte) error
		compatible bool
	}{
		"none":          {checkRoundTrip[[]struct{ Size int64 }], true},
		"addition":      {checkRoundTrip[[]struct{ Size, Count int64 }], true},
		"rename":        {checkRoundTrip[[]struct{ Bytes int64 }], false},
		"other case":    {checkRoundTrip[[]struct{ SIZE int64 }], false},
		"removal":       {checkRoundTrip[[]struct{}], false},
		"other type":    {checkRoundTrip[[]struct{ Size string }], false},
		"narrower type": {checkRoundTrip[[]struct{ Size int32 }], false},
	} {
		err := test.check(released)
		if (err == nil) != test.compatible {
			t.Errorf("compatibility check after the change %q = %v, want compatible = %t", change, err, test.compatible)
		}
	}
}

package html

import (
	"math/rand/v2"
	"testing"
	"time"

	"pier/internal/units"
)

func TestPrintedTimesAndSizesAreReadBack(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))

	for _, language := range []string{"en", "ko"} {
		l, err := loadLocale(language)
		if err != nil {
			t.Fatalf("load the locale %s: %v", language, err)
		}

		functions := new(Renderer).functions(l)
		stamp := functions["stamp"].(func(time.Time) string)
		bytes := functions["bytes"].(func(int64) string)

		for range 2000 {
			zone := time.FixedZone("CST", (random.IntN(97)-48)*15*60)
			moment := time.Unix(random.Int64N(1<<32), 0).In(zone)
			if got, err := units.ParseTime(stamp(moment)); err != nil || !got.Equal(moment.Truncate(time.Minute)) {
				t.Fatalf("%q is read as %v, %v, want the minute of %v", stamp(moment), got, err, moment)
			}

			size := random.Int64N(1 << random.IntN(63))
			if got, err := units.ParseSize(bytes(size)); err != nil || max(got-size, size-got) > size/20+1 {
				t.Fatalf("%q is read as %d, %v, want about %d", bytes(size), got, err, size)
			}
		}
	}
}

func TestCommandsQuoteIPv6Addresses(t *testing.T) {
	got := pullTag("[::1]:5000", Tag{Repository: "app", Name: "1"})
	if want := "docker pull '[::1]:5000/app:1'"; got != want {
		t.Errorf("the pull command = %s, want %s", got, want)
	}
}

package cli

import (
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"
	_ "time/tzdata" // The tests must not depend on the machine's zone files.

	"github.com/spf13/cobra"

	"pier/internal/units"
)

func TestPrintedTimesAreReadBack(t *testing.T) {
	machineZone := time.Local
	t.Cleanup(func() { time.Local = machineZone })
	random := rand.New(rand.NewPCG(1, 2))

	for _, zone := range []string{
		"UTC", "America/Chicago", "Asia/Shanghai", "Asia/Kathmandu", "Europe/London", "Australia/Lord_Howe",
		"America/St_Johns", "Pacific/Kiritimati", "Africa/Monrovia",
	} {
		location, err := time.LoadLocation(zone)
		if err != nil {
			t.Fatalf("load %s: %v", zone, err)
		}
		time.Local = location

		for range 500 {
			moment := time.Unix(random.Int64N(1<<32), random.Int64N(1e9))

			for printed, want := range map[string]time.Time{
				FormatTime(moment):                      moment.Truncate(time.Minute),
				FormatTimeWithSeconds(moment):           moment.Truncate(time.Second),
				moment.Local().Format(time.RFC3339Nano): moment,
			} {
				// RFC 3339 can't express the offset with seconds that Monrovia had until 1972.
				_, offset := moment.Local().Zone()
				isExpressible := offset%60 == 0 || strings.HasSuffix(printed, "UTC")

				if got, err := units.ParseTime(printed); isExpressible && (err != nil || !got.Equal(want)) {
					t.Fatalf("%q from %s is read as %v, %v, want %v", printed, zone, got, err, want)
				}
			}

			day, err := units.ParsePeriod(FormatDay(moment), location)
			if err != nil || moment.Before(day.First) || moment.After(day.Last) {
				t.Fatalf("%q from %s is read as %v, %v, want the day of %v", FormatDay(moment), zone, day, err, moment)
			}
		}
	}
}

func TestPrintedSizesAreReadBack(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))

	for range 5000 {
		size := random.Int64N(1 << random.IntN(63))

		// The display has two significant digits.
		if got, err := units.ParseSize(FormatSize(size)); err != nil || max(got-size, size-got) > size/20+1 {
			t.Fatalf("%q is read as %d, %v, want about %d", FormatSize(size), got, err, size)
		}
		if got, err := units.ParseSize(units.FormatExactSize(size)); err != nil || got != size {
			t.Fatalf("%q is read as %d, %v, want %d", units.FormatExactSize(size), got, err, size)
		}
	}
}

func FuzzDecimalFlag(f *testing.F) {
	for _, seed := range []string{"010", "-009", "0", "00", "100"} {
		f.Add(seed)
	}

	f.Fuzz(func(t *testing.T, text string) {
		want, err := strconv.Atoi(text)
		if err != nil {
			return
		}

		cmd := &cobra.Command{}
		got := cmd.Flags().Int("count", 0, "")
		Finalize(cmd)

		if err := cmd.Flags().Set("count", text); err != nil || *got != want {
			t.Errorf("--count %s = %d, %v, want %d", text, *got, err, want)
		}
	})
}

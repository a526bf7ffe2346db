package units

import (
	"errors"
	"strings"
	"testing"
)

func TestSizesAreParsedAndFormatted(t *testing.T) {
	for text, want := range map[string]int64{
		"0 B": 0, "10 B": 10, "1.5 GiB": 3 << 29, "2.0 TB": 2e12, "1048577 B": 1<<20 + 1,
	} {
		if got, err := ParseSize(text); err != nil || got != want {
			t.Errorf("ParseSize(%q) = %d, %v, want %d", text, got, err, want)
		}
		if got := FormatExactSize(want); got != text {
			t.Errorf("FormatExactSize(%d) = %q, want %q", want, got, text)
		}
	}
}

func TestSizesAreReadAsPeopleTypeThem(t *testing.T) {
	for text, want := range map[string]int64{
		"0": 0, "1000000": 1e6, "010MB": 1e7, "10m": 1e7, "10Mb": 1e7, "10Gi": 10 << 30, "0.500GB": 5e8, "1.25GB": 125e7,
		" 2 TB ": 2e12, "2\u00a0TB": 2e12, "2\u202fTB\r\n": 2e12, "4EiB": 1 << 62,
	} {
		if got, err := ParseSize(text); err != nil || got != want {
			t.Errorf("ParseSize(%q) = %d, %v, want %d", text, got, err, want)
		}
	}
}

func TestDoubtfulSizesAreRefusedWithTheirCause(t *testing.T) {
	for want, texts := range map[error][]string{
		errSizeComma: {"1,5TB", "0,5 TB", "1,500 GB", "1,000,000"},
		errSizePoint: {"1.500 GB", "100.000MB"},
		errSizeUnit:  {"1", "0.5", "50", "999999", "1.500"},
		ErrSize: {
			"", ".", "-1", "much", "5 apples", "5EiB", "99999999999999999999", "1e3", "1e9B", "0x10MB", "1 500 GB",
			"1.500.000", "1'500GB", "0.5B", "100Mbit", "５GB",
		},
	} {
		for _, text := range texts {
			if got, err := ParseSize(text); !errors.Is(err, want) {
				t.Errorf("ParseSize(%q) = %d, %v, want the error %q", text, got, err, want)
			}
		}
	}
}

func TestRatesAreInBytes(t *testing.T) {
	for text, want := range map[string]int64{"50MB": 5e7, "50mb": 5e7, "50 MiB/s": 50 << 20, "unlimited": 0} {
		if got, err := ParseRate(text); err != nil || got != want {
			t.Errorf("ParseRate(%q) = %d, %v, want %d", text, got, err, want)
		}
	}

	for _, text := range []string{"50", "100Mb", "1 Gb/s", "100Mbps"} {
		if got, err := ParseRate(text); err == nil {
			t.Errorf("ParseRate(%q) = %d, want an error", text, got)
		}
	}
}

func FuzzParseSize(f *testing.F) {
	for _, seed := range []string{"1.5GiB", "1,5TB", "50", "0.4B", "100Mb/s"} {
		f.Add(seed)
	}

	f.Fuzz(func(t *testing.T, text string) {
		size, err := ParseSize(text)
		if err != nil {
			return
		}

		if isZero := !strings.ContainsAny(text, "123456789"); size < 0 || (size == 0) != isZero {
			t.Errorf("ParseSize(%q) = %d, want 0 for zero and a positive size otherwise", text, size)
		}
		if again, err := ParseSize(FormatExactSize(size)); err != nil || again != size {
			t.Errorf("formatting and parsing %d bytes = %d, %v, want the same size", size, again, err)
		}
		if rate, err := ParseRate(text); err == nil && rate != size {
			t.Errorf("ParseRate(%q) = %d, want the size %d", text, rate, size)
		}
	})
}

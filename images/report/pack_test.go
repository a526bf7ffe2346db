package report

import (
	"fmt"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"time"

	"pier/test/kit/diff"
)

// checkPacking checks that a report is the same after pack and unpack.
func checkPacking(t *testing.T, report *Report) {
	t.Helper()
	header, entries := pack(report)

	unpacked := *header
	unpacked.contents = contents{}
	if err := unpack(entries, &unpacked, true); err != nil {
		t.Fatalf("unpacking a report failed: %v", err)
	}
	if d := diff.Of(report, &unpacked); d != "" {
		t.Errorf("the unpacked report differs from the original: %s", d)
	}
}

// fill gives every exported field below a value its own content.
func fill(value reflect.Value, serial *int) {
	*serial++

	switch {
	case !value.CanSet():
	case value.Type() == reflect.TypeFor[time.Time]():
		value.Set(reflect.ValueOf(time.Unix(int64(*serial), 1).UTC()))
	case value.Kind() == reflect.String:
		value.SetString(fmt.Sprint("text ", *serial))
	case value.CanInt():
		value.SetInt(int64(*serial))
	case value.Kind() == reflect.Pointer:
		value.Set(reflect.New(value.Type().Elem()))
		fill(value.Elem(), serial)
	case value.Kind() == reflect.Slice:
		value.Set(reflect.MakeSlice(value.Type(), 2, 2))
		fill(value.Index(0), serial)
		fill(value.Index(1), serial)
	case value.Kind() == reflect.Struct:
		for _, field := range value.Fields() {
			fill(field, serial)
		}
	}
}

func TestPackingKeepsEveryField(t *testing.T) {
	var report Report
	fill(reflect.ValueOf(&report).Elem(), new(0))
	report.Findings = append(report.Findings, report.Findings[0], Finding{})

	checkPacking(t, &report)
}

// trivyReport returns a scan with the given number of findings, each of which has an alias.
func trivyReport(findings int) []byte {
	var list []string
	for i := range findings {
		list = append(list, fmt.Sprintf(`{"VulnerabilityID":"CVE-2026-%d","VendorIDs":["GO-2026-%[1]d"],`+
			`"PkgName":"lib%d","InstalledVersion":"1.2","Severity":"HIGH","Title":"An invented flaw."}`, i, i%400))
	}
	return []byte(`{"SchemaVersion":2,"Results":[{"Vulnerabilities":[` + strings.Join(list, ",") + `]}]}`)
}

func TestLimitOfFindingsIgnoresTheirAliases(t *testing.T) {
	report, err := Parse(trivyReport(maxEntries))
	if err != nil || len(report.Findings) != maxEntries {
		t.Errorf("parsing %d findings with an alias each returned the error %v, want all findings", maxEntries, err)
	}
}

func liveHeap() int64 {
	runtime.GC()

	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

func TestHeaderPredictsTheMemoryOfItsEntries(t *testing.T) {
	report, err := Parse(trivyReport(10_000))
	if err != nil {
		t.Fatal(err)
	}
	header, entries := pack(report)

	before := liveHeap()
	if err := unpack(entries, header, true); err != nil {
		t.Fatal(err)
	}
	used := liveHeap() - before

	if predicted := header.contents.size; used > predicted || used < predicted/2 {
		t.Errorf("the entries take %d bytes, want at most the predicted %d, and at least half of that", used, predicted)
	}
	if int64(len(entries)) > used/10 {
		t.Errorf("the packed entries take %d bytes, want at most a tenth of the unpacked %d", len(entries), used)
	}
}

func BenchmarkUnpack(b *testing.B) {
	report, err := Parse(trivyReport(25_000))
	if err != nil {
		b.Fatal(err)
	}
	header, entries := pack(report)

	for b.Loop() {
		if err := unpack(entries, new(*header), true); err != nil {
			b.Fatal(err)
		}
	}
}

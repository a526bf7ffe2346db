// Package diff shows how two structures differ, for the failure messages of tests. Start reading at [Of].
package diff

import (
	"reflect"

	"github.com/google/go-cmp/cmp"
)

// Of returns a report of the differences between two values, or "" if they are equal. The report starts with a legend,
// so it can directly follow the name of the value:
//
//	if d := diff.Of(want, got); d != "" {
//		t.Errorf("the restored policy differs %s", d)
//	}
//
// Like reflect.DeepEqual, it compares unexported fields, and tells nil from empty. Unlike that function, it uses a
// type's Equal method, so the same instant in two time zones is equal.
func Of(want, got any) string {
	report := cmp.Diff(want, got, cmp.Exporter(func(reflect.Type) bool { return true }))
	if report == "" {
		return ""
	}

	return "(-want +got):\n" + report
}

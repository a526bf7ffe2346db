// Package test has no code of its own. The directories below it are arranged by what their tests need:
//
//   - repo checks the repository itself, such as its imports, links and alerts.
//   - integration and simulation run whole clusters inside the test process, and need nothing but Go. Each
//     integration package covers several topics, which its doc.go lists, because a test binary takes seconds to link.
//   - e2e needs other programs or root. Those tests have the build tag e2e, and each suite has a Make target.
//   - chaos injects faults into real processes, bench compares speeds, and mutations tests the tests. All three are
//     programs.
//   - kit has the helpers that all tests share.
//
// Production code must not import any of these packages. repo/imports_test.go says which of them the tests of other
// packages may use.
package test

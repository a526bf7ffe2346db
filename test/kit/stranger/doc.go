// Package stranger places files that Pier didn't write. When the test ends, it fails if one of them is gone or changed.
// Tests use it to show that Pier removes only files that it wrote. It also keeps Pier's files open as a child process
// does.
package stranger

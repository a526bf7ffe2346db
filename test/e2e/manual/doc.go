// Package manual tests the documentation. It runs the command blocks of each page in docs, in order, with real nodes
// and real clients. Start reading in manual_test.go.
//
// Each page gets its own sandbox (testdata/machine.sh), with a copy-on-write root file system, an isolated network and
// its own Docker engine. The commands can therefore run exactly as printed, and leave nothing on the host. Every
// command must succeed. If the page shows output, the command must print those words in that order. The comparison
// ignores words that contain digits, plural endings, and units of time and size.
//
// # Command blocks
//
// A code block without a language is a command block, so give all other blocks a language, such as text. If the first
// line of a command block begins with "$ ", the lines without that prompt are the expected output. To make an
// exception, put a comment on the line before the block:
//
//	<!-- not run: REASON -->                  the block doesn't run
//	<!-- not run (kubectl, ssh): REASON -->   the block runs with stubs for these programs
//
// test/TESTING.md lists the exceptions. After you change one, regenerate that page with -run NotRun -update.
//
// # Setup scripts
//
// testdata/FOLDER/PAGE.sh creates whatever a page takes for granted, using the functions in testdata/shell.sh.
// The beginning of the script runs before the page. Each further section has a heading, which refers to the page's
// next command that begins with TEXT:
//
//	#> before TEXT       the section runs before the command
//	#> after TEXT        the section runs after the command
//	#> fails TEXT        like after, but the command must exit with a non-zero code
//	#> background TEXT   the command doesn't exit by itself; the section waits until it has done its work
//
// The tests have the build tag e2e. They need root, Docker, curl, jq, openssl, skopeo, webhook, slapd, iproute2,
// and the programs that `make clients` installs.
//
// # Real machines
//
// The production tutorial has its own suite, `make test-machines`, which needs amd64, debootstrap and systemd-nspawn.
// It boots three Debian machines in the sandbox (testdata/systemd.sh), and installs the real package on them.
package manual

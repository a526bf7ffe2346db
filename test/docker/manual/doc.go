// Package manual runs the command blocks of the pages in docs, in their order, with real nodes and real clients.
//
// Each page gets a machine of its own (testdata/machine.sh): namespaces with a copy-on-write root, a network without a
// way out, and its own Docker engine. So the commands run as printed, and nothing is left on the host. Each command
// must succeed. If the page shows output, the command must print those words in that order, apart from words with
// digits, plural endings, and units of time and size.
//
// A block without a language is a command block. If its first line begins with "$ ", the lines without that are output.
// Give other blocks a language, such as text. A comment on the line before a block makes an exception:
//
//	<!-- not run: REASON -->                  the block doesn't run
//	<!-- not run (kubectl, ssh): REASON -->   it runs with stand-ins for these programs
//
// The test lists the exceptions in docs/not-run.md. After you change one, run the test with -run NotRun -update.
//
// testdata/PAGE.sh creates what a page assumes, with the functions of testdata/shell.sh. Its beginning runs first. Each
// further part has a heading, which names the next command that begins with TEXT:
//
//	#> before TEXT       the part runs before the command
//	#> after TEXT        the part runs after the command
//	#> fails TEXT        the same, and the command's exit code must not be 0
//	#> background TEXT   the command doesn't end by itself; the part waits until it has done its work
//
// The tests have the build tag docker. They need root, Docker, curl, jq, openssl, skopeo, webhook, slapd, iproute2,
// and the programs that .ci/clients installs.
package manual

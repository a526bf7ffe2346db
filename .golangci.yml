version: "2"

run:
  build-tags: [e2e, planted]

formatters:
  enable: [gofmt]

linters:
  # The standard set is errcheck, govet, ineffassign, staticcheck and unused.
  default: standard
  enable: [bodyclose, errorlint, forbidigo, gochecknoinits, gocyclo, lll, revive, sloglint]

  settings:
    forbidigo:
      forbid:
        - pattern: ^(os\.Exit|log\.(Fatal|Print).*)$
          msg: return an error or take a *slog.Logger; only main exits
    gocyclo:
      min-complexity: 20
    lll:
      line-length: 120
    revive:
      rules:
        - name: exported
          arguments: [disable-stuttering-check]
        - name: package-comments
    sloglint:
      no-global: all
      no-mixed-args: false
    staticcheck:
      # The QF checks are refactorings for editors, not faults.
      checks: [all, -QF*]

  exclusions:
    presets: [std-error-handling]
    rules:
      - path: _test\.go$
        linters: [errcheck, forbidigo, gocyclo]
      - path: /main\.go$
        linters: [forbidigo]
      # A bare receive waits for a goroutine whose result no longer matters.
      - source: ^\s*(case )?<-
        linters: [errcheck]
      # A string on a line of its own stays in one piece, so that a search finds it.
      - source: ^\s*["`].*["`][ ,+)}]*$
        linters: [lll]
      # age v1.4.0 deprecates X25519 keys in favor of post-quantum ones, but users' existing keys must keep working.
      - text: 'SA1019: filippo\.io/age\.(ParseRecipients|GenerateX25519Identity) '
        linters: [staticcheck]
      # The tests' clients read and close each body before they return the response.
      - path: (^test/|_test\.go$)
        linters: [bodyclose]
      # bodyclose can't follow a response into decode, discard and readManifest, or a body into a peerReader.
      - path: ^(api/client/(client|login|registry|scan)|blobsync/(fetch_batch|peer_reader))\.go$
        source: c\.(send|sendWithRetries|getManifest)\(|peers\.Transport\(\)
        linters: [bodyclose]
      # A test's message also prints errors that are nil.
      - path: (^test/|_test\.go$)
        text: non-wrapping format verb
      # A cause that stands beside a wrapped error, or is shortened, is meant to be only text.
      - source: '%w.*%v|%\.200s'
        text: non-wrapping format verb
      # These errors are signals that count only if they aren't wrapped.
      - source: = (io\.EOF|http\.ErrAbortHandler)
        linters: [errorlint]
      # These places replace or encode the error itself, and would lose whatever wraps it.
      - path: ^(fsm/command_encoding|internal/boltfile/damage|internal/disk/durable)\.go$
        text: type (switch|assertion) on error
      # vmihailenco/msgpack v5 reads the tag of this field by reflection.
      - text: field _msgpack is unused
        linters: [unused]

issues:
  max-issues-per-linter: 0
  max-same-issues: 0

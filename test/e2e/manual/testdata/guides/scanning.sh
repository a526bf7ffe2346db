node
push team/app:1.4
user root
export GRYPE_STAND_IN=$SOURCE/test/e2e/scanners/testdata/bin/grype # pier scan doesn't pass on SOURCE
instead_of_grype() { "$GRYPE_STAND_IN" "$@"; }
#> fails pier scan team/app:1.4

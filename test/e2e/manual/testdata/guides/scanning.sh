node
push team/app:1.4
user root
export GRYPE_STAND_IN=$SOURCE/test/e2e/scanners/testdata/bin/grype # pier scan run doesn't pass on SOURCE
instead_of_grype() { "$GRYPE_STAND_IN" "$@"; }
export REPORTS=$SOURCE/images/report/testdata # real output of grype and syft
instead_of_syft() { cat "$REPORTS/syft.spdx.json"; }
fill 3f0c… "$(pier cluster ca -o json | jq -r .fingerprint)"

# The scanner must get the registry's CA from the page's commands.
: >/etc/ssl/certs/ca-certificates.crt
#> fails pier scan run team/app:1.4
#> before pier scan find
unset PIER_SERVER PIER_TOKEN
pier cluster ca | trust
pier image rm --yes team/app:1.4
log_in ci "$(pier robot add ci --grant 'push:**')"
push team/app:{0.9,1.0} team/web:3
export REPLAY=$SOURCE/test/e2e/scanners/testdata/bin/replay
"$REPLAY" "$REPORTS/grype.cdx.json" >grype.cdx.json
cp "$REPORTS/syft.spdx.json" .
oras attach --artifact-type application/vnd.cyclonedx+json registry.lan:5000/team/app:1.0 grype.cdx.json
oras attach --artifact-type application/spdx+json registry.lan:5000/team/web:3 syft.spdx.json
#> before oras attach --artifact-type application/openvex
fenced json >vex.json
instead_of_grype() { "$REPLAY" "$REPORTS/grype.cdx.json"; }
#> after syft
instead_of_grype() { "$GRYPE_STAND_IN" "$@"; }
export PIER_SERVER=https://registry.lan:5000 PIER_TOKEN=$(cat scanner.token)

node
push team/app:{0.9,1.0} team/web:3
export REPORTS=$SOURCE/images/report/testdata # real output of grype and syft
instead_of_grype() { cat "$REPORTS/grype.cdx.json"; }
instead_of_syft() { cat "$REPORTS/syft.spdx.json"; }
#> before pier find
instead_of_syft >web.json
oras attach --artifact-type application/spdx+json registry.lan:5000/team/web:3 web.json
#> before oras attach --artifact-type application/openvex
fenced json >vex.json

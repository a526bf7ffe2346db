# Run `make` without arguments to list the targets. Each test suite is defined here, and .ci/suites says when CI runs it.
.DEFAULT_GOAL := help
SHELL := /bin/bash

IMAGE ?= pier

# The chart names the release, and a source archive builds that version. A Git checkout does so only if it is an
# unchanged copy of the release's tag. Otherwise it builds a prerelease, such as v1.2.3-dev.870.g1a2b3c4d. That version
# drops a suffix such as -rc.1. As "dev" sorts before "rc", the release and each of its candidates upgrade such a build.
RELEASE := $(shell sed -n 's/^appVersion: //p' deploy/chart/Chart.yaml)
git = $(if $(wildcard .git),$(shell git $1 2>/dev/null))
COMMIT = $(addprefix .,$(call git,rev-list --count HEAD))$(addprefix .g,$(call git,describe --always --exclude '*' --dirty=.dirty))
IS_TAGGED = $(filter $(RELEASE),$(call git,describe --tags --dirty --match $(RELEASE)))
DEV_VERSION = $(firstword $(subst -, ,$(RELEASE)))-dev$(COMMIT)
VERSION ?= $(if $(wildcard .git),$(if $(IS_TAGGED),$(RELEASE),$(DEV_VERSION)),$(RELEASE))

# The packages, the image, the releases and the check for vulnerabilities all use this version of Go, so that a release
# is reproducible and has the latest security fixes. The go command downloads it if necessary. deploy/Dockerfile names
# it too. All other targets use the installed Go.
RELEASE_GO := go1.27.5
cross package release vuln: export GOTOOLCHAIN := $(RELEASE_GO)

# The test suites build the image with the installed Go, because it has already compiled most packages for the tests.
IMAGE_GO = $(RELEASE_GO)
test-image test-docker test-chart: IMAGE_GO = auto

# CI replaces GO_TEST with a wrapper that fails if a test is skipped.
GO_TEST ?= go test
E2E_TEST = $(GO_TEST) -tags e2e -count=1

# The targets find the tools that they have installed in this directory.
BIN := .build/bin
export PATH := $(abspath $(BIN)):$(PATH)

.PHONY: help
help:
	@awk -F ':.*## ' '/^##@/ { print "\n" substr($$0, 5) } /^[a-z0-9-]+:.*## / { printf "  make %-16s %s\n", $$1, $$2 }' Makefile

##@ Everyday work

.PHONY: build
build: ## build bin/pier for this machine
	CGO_ENABLED=0 go build -trimpath -ldflags "-X main.version=$(VERSION)" -o bin/pier ./cmd/pier

.PHONY: dev
dev: ## run a three-node cluster on 127.0.0.1:5001-5003
	go run ./cmd/pier dev

.PHONY: test
test: ## run the quick tier of the tests
	go test ./...

.PHONY: test-full
test-full: ## also run the repetitions, the exhaustive tables and the slow variations
	FULL_TESTS=1 $(GO_TEST) -timeout 20m ./...

.PHONY: lint
lint: tool-golangci-lint ## run the linters of .golangci.yml, also on the tests behind build tags
	GOGC=300 $(BIN)/golangci-lint run
	cd test/e2e/browser && GOGC=300 $(abspath $(BIN))/golangci-lint run
	cd test/repo/dashboard && GOGC=300 $(abspath $(BIN))/golangci-lint run
	cd test/e2e/chart && $(abspath $(BIN))/golangci-lint fmt --diff

.PHONY: tidy
tidy: ## tidy go.mod and the modules of the tests, after a change of dependencies
	for module in . test/e2e/browser test/e2e/chart test/repo/dashboard; do go mod tidy -C $$module || exit 1; done

.PHONY: check
check: lint test ## run the linters and the quick tests, before each commit

.PHONY: docs
docs: ## build the manual as a searchable site in .build/site; needs Debian's mkdocs and mkdocs-material
	mkdocs build --strict

.PHONY: docs-screenshots
docs-screenshots: ## regenerate the manual's screenshots in docs/images from `pier dev --demo`
	cd test/e2e/browser && PIER_TEST_PICTURES=$(CURDIR)/docs/images $(E2E_TEST) -run '^TestDemoScreenshotsShowPagesThatLoad$$' .

.PHONY: screenshots
screenshots: ## save pictures of every page of the web UI in .build/screenshots
	rm -rf .build/screenshots && mkdir -p .build/screenshots
	cd test/e2e/browser && PIER_SCREENSHOTS=$(CURDIR)/.build/screenshots $(E2E_TEST) -run '^TestPagesAreAccessible$$' .

.PHONY: ci
ci: ## run the checks that CI runs for each change, as root
	.ci/run

.PHONY: clean
clean: ## remove the build results and the installed tools
	rm -rf bin dist .build

##@ Longer checks

# The largest package needs so much CPU time that on two cores it meets the limit only if it runs alone.
.PHONY: test-long
test-long: ## run the full tier with still more repetitions, on a real disk
	LONG_TESTS=1 $(GO_TEST) -p 1 -timeout 45m ./...

.PHONY: test-dashboard
test-dashboard: ## check that the Grafana dashboard is up to date; ARGS=-update regenerates it
	cd test/repo/dashboard && $(GO_TEST) -count=1 . $(ARGS)

# The timeout is long, because CI gives this suite only the CPU time that others leave.
.PHONY: race-core
race-core: ## run the race detector on the four core packages
	.ci/race -timeout 25m ./fsm ./cluster ./blobsync ./images ./test/integration/images

.PHONY: race
race: ## run the race detector on all regular tests
	.ci/race -timeout 90m ./...

.PHONY: fuzz
fuzz: ## run every fuzz target for FUZZTIME (30s)
	@.ci/fuzz $${FUZZTIME:-30s}

.PHONY: vuln
vuln: tool-govulncheck tool-indexdb ## look for known vulnerabilities in the code that Pier calls
	.ci/vuln

.PHONY: lint-workflows
lint-workflows: tool-actionlint ## check the GitHub workflows
	$(BIN)/actionlint

# The simulation syncs many small files, which is faster in memory.
SIMULATE := GOGC=400 $(if $(wildcard /dev/shm),TMPDIR=/dev/shm)
SEEDS ?= 1-200
COUNT ?= 1
.PHONY: simulate
simulate: ## run random operations and faults against a model; SEEDS=1-200, COUNT=1, ONLY=operation,...
	SEEDS=$(SEEDS) go test -vet=off -exec 'env $(SIMULATE)' -count=$(COUNT) -timeout 0 -run '^TestSimulation$$' ./test/simulation

.PHONY: planted-bugs
planted-bugs: ## check that the simulation finds each bug in test/simulation/bugs_test.go; BUG=name selects one
	go test -tags planted -count=1 -timeout 0 -v -run '^TestPlantedBugs$$/$(BUG)' ./test/simulation

.PHONY: test-mutations
test-mutations: tool-gremlins ## check that the packages without I/O notice changes to their rules; ARGS selects packages
	go run ./test/mutations $(ARGS)

.PHONY: chaos
chaos: ## run real nodes through ten minutes of power cuts and other faults, ten more in zones, and every case, as root
	go run ./test/chaos -minutes 10
	go run ./test/chaos -zones -minutes 10
	go run ./test/chaos -case all

##@ Suites that need other programs

.PHONY: conformance
conformance: ## run the official OCI suite on one node, on three, and while leaders are killed
	go run ./test/e2e/conformance -timeout 8m -every 6s

.PHONY: test-upgrade
test-upgrade: ## upgrade a cluster from the previous version, and restore the backups of all versions
	$(E2E_TEST) -timeout 15m ./test/e2e/upgrade

.PHONY: test-disks
test-disks: ## run the tests that mount small disks, as root
	$(E2E_TEST) -timeout 5m ./test/e2e/disks

.PHONY: test-image
test-image: image ## push to and pull from Pier's container image with Docker, as root
	$(E2E_TEST) -timeout 5m -run '^TestSingleContainerPushAndPull$$' ./test/e2e/docker

# Compose builds the image from source. Beside other tests that would take too long, so the first stage is built ahead.
.PHONY: test-docker
test-docker: image clients large-clients tool-grype ## test Compose, registry clients, proxies and Prometheus, as root
	tree=$$(mktemp -d) && git ls-files -z | tar -c --null -T - | tar -x -C $$tree && \
		docker build -q --target build -t piertest-build-stage -f $$tree/deploy/Dockerfile $$tree && rm -rf $$tree
	$(E2E_TEST) -timeout 20m ./test/e2e/docker/... ./test/e2e/membership ./test/repo/monitoring

.PHONY: test-manual
test-manual: clients ## run the manual's command blocks, as root
	$(E2E_TEST) -timeout 20m -skip '^TestMachines$$' ./test/e2e/manual

.PHONY: test-machines
test-machines: .build/machines/debian.tar tool-containerd2/containerd tool-containerd2/ctr ## follow the production tutorial with the deb package and real systemd, as root
	$(MAKE) package VERSION=$(RELEASE) DIST=.build/machines
	$(MAKE) package VERSION=v99.0.0 DIST=.build/machines
	$(E2E_TEST) -timeout 20m -run '^TestMachines$$' ./test/e2e/manual $(ARGS)

# The machines have no internet access, so their root file system already contains keepalived.
.build/machines/debian.tar:
	mkdir -p $(@D)
	root=$$(mktemp -d) && trap 'rm -rf --one-file-system $$root' EXIT && chmod 755 $$root && \
		unshare --mount debootstrap --variant=minbase --include=systemd-sysv,dbus,sudo,procps,keepalived bookworm $$root >$@.log && \
		tar -c -f $@.new -C $$root --exclude='*.deb' --exclude='./var/lib/apt/lists/*_*' .
	mv $@.new $@

.PHONY: test-browser
test-browser: ## test the web UI in Debian's chromium-headless-shell; needs Docker and MkDocs
	cd test/e2e/browser && $(E2E_TEST) -timeout 10m .

.PHONY: test-chart
test-chart: image tool-helm tool-helm3/helm ## check the chart with Helm 3 and 4, and run its pods with Docker, as root
	cd test/e2e/chart && PATH=$(abspath $(BIN))/helm3:$$PATH $(GO_TEST) -count=1 -skip PodsInDocker ./...
	cd test/e2e/chart && $(GO_TEST) -count=1 ./...

.PHONY: test-kubernetes
test-kubernetes: tool-helm3/helm ## run the chart in the test cluster KUBE_CONTEXT; see test/e2e/kubernetes/doc.go
	PATH=$(abspath $(BIN))/helm3:$$PATH $(E2E_TEST) -timeout 40m ./test/e2e/kubernetes $(ARGS)

.PHONY: test-incidents
test-incidents: ## cause incidents, and compare the alerts, the status, the doctor and the log; needs promtool
	$(E2E_TEST) -timeout 15m -skip OrdinaryDay ./test/e2e/incidents
	$(E2E_TEST) -run Promtool ./test/repo/monitoring

.PHONY: test-day
test-day: ## check that a day of elections, restarts and careless clients raises no false alarm
	$(E2E_TEST) -timeout 40m -run OrdinaryDay ./test/e2e/incidents

.PHONY: test-ldap
test-ldap: ## log in through Debian's slapd and Samba, as root
	$(E2E_TEST) -timeout 5m ./test/e2e/ldap

.PHONY: test-replication
test-replication: tool-registry ## push to Distribution and to a second Pier with `pier export`, also while processes are killed
	$(E2E_TEST) -timeout 15m ./test/e2e/replication $(ARGS)

.PHONY: test-s3
test-s3: ## keep backups and layers in a real Ceph gateway, as root; needs Debian's ceph-mon, ceph-osd and radosgw
	$(E2E_TEST) -timeout 15m ./test/e2e/s3

MISSING_SCANNERS := $(foreach name,grype trivy,$(if $(shell command -v $(name) | grep -v $(BIN)),,tool-$(name)))
.PHONY: test-scanners
test-scanners: $(MISSING_SCANNERS) ## scan with real Grype and Trivy; needs sqlite3; ARGS=-update records their output
	$(E2E_TEST) -timeout 15m ./test/e2e/scanners $(ARGS)

.PHONY: test-translations
test-translations: ## list the texts of the web UI that lack a translation, which only a release needs
	RELEASE_TESTS=1 FULL_TESTS=1 $(GO_TEST) ./api/ui/... ./test/integration/api

.PHONY: test-release
test-release: test-translations tool-helm ## build a release twice into dist/, and install and run its files
	$(MAKE) release VERSION=$(RELEASE)
	$(E2E_TEST) -timeout 20m ./test/e2e/release

##@ Benchmarks

BENCHTIME ?= 1s
.PHONY: bench
bench: ## run every benchmark and print one table
	@.ci/bench $(BENCHTIME)

.PHONY: bench-peers
bench-peers: build tool-registry ## compare one node and three with other registries, as root; uses zot and minio if installed
	go run ./test/bench/peers

.PHONY: bench-fleet
bench-fleet: build tool-registry ## let up to 1,000 machines pull at once, from Pier and from distribution, as root
	go run ./test/bench/peers -fleet

.PHONY: bench-crowd
bench-crowd: build ## let 10,000 machines pull from three nodes within a minute, as root
	go run ./test/bench/peers -crowd

.PHONY: bench-cache
bench-cache: build tool-registry ## compare pulls through an upstream with distribution's proxy mode, as root
	go run ./test/bench/peers -cache -rounds 5

.PHONY: bench-gray
bench-gray: ## measure how long requests take while one of three nodes is sick, as root
	go run ./test/chaos -gray

.PHONY: bench-idle
bench-idle: ## measure what idle nodes write and send while HAProxy checks them, as root
	go run ./test/chaos -idle

.PHONY: bench-failover
bench-failover: large-clients tool-crane ## fail or restart a node, or fail a link, under five real clients, as root; ARGS takes the flags of test/chaos
	go run ./test/chaos -failover $(ARGS)

.PHONY: bench-retries
bench-retries: large-clients tool-crane ## measure which requests five real clients repeat, as root; ARGS takes the flags of test/chaos
	go run ./test/chaos -retries $(ARGS)

.PHONY: bench-teams
bench-teams: build ## measure how much a team at every limit slows down another; ARGS takes the flags of test/bench/teams
	go run ./test/bench/teams $(ARGS)
	go test -run '^$$' -bench CostliestEntries -benchtime 1x ./fsm

.PHONY: bench-bucket
bench-bucket: tool-registry tool-crane ## compare layers in Ceph with distribution's S3 driver, and store 100,000 objects
	go test -tags e2e -p 1 -v -timeout 30m -run '^$$' -bench . -skip '^BenchmarkPull$$' -benchtime 1x ./test/e2e/s3 ./test/integration/promises

.PHONY: bench-export
bench-export: tool-registry ## compare `pier export URL` with `skopeo sync`, and measure its memory for a layer of 2 GB
	go test -tags e2e -timeout 30m -run '^$$' -bench . -benchtime 3x ./test/e2e/replication

.PHONY: bench-large
bench-large: build ## show how costs grow from 15,000 to 150,000 images; ARGS takes the flags of test/bench/large
	go run ./test/bench/large $(ARGS)

##@ Packaging

PLATFORMS ?= linux/amd64 linux/arm64 linux/arm darwin/amd64 darwin/arm64
.PHONY: cross
cross: ## build for linux and darwin, amd64 and arm64, and for 32-bit ARM, without cgo, into bin/
	@for platform in $(PLATFORMS); do \
		os=$${platform%/*} arch=$${platform#*/}; echo "bin/pier-$$os-$$arch"; \
		CGO_ENABLED=0 GOOS=$$os GOARCH=$$arch go build -trimpath -buildvcs=false -ldflags "-s -w -X main.version=$(VERSION)" -o bin/pier-$$os-$$arch ./cmd/pier || exit 1; \
	done

.PHONY: image
image: ## build the container image "pier", without any base image
	rm -rf .build/image && mkdir -p -m 0700 .build/image/root/data .build/image/root/secret .build/image/root/backup
	GOTOOLCHAIN=$(IMAGE_GO) CGO_ENABLED=0 GOOS=linux \
		go build -trimpath -ldflags "-s -w -X main.version=$(VERSION)" -o .build/image/pier ./cmd/pier
	@for f in "$$SSL_CERT_FILE" /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt /etc/ssl/cert.pem; do \
		if [ -s "$$f" ]; then cp -L "$$f" .build/image/ca-certificates.crt && chmod 0644 .build/image/ca-certificates.crt && break; fi; done
	@test -s .build/image/ca-certificates.crt || { echo "no CA certificates on this machine (install ca-certificates)"; exit 1; }
	DOCKER_BUILDKIT=$${DOCKER_BUILDKIT:-0} docker build -q -t $(IMAGE) -f deploy/Dockerfile.local .build/image

# Mozilla's CAs as Debian and Ubuntu install them. Unlike the bundle in /etc/ssl, they don't include this machine's own CAs.
CA_CERTS ?= /usr/share/ca-certificates/mozilla/*.crt
# A source archive has no commit from which to take these values.
MAINTAINER ?= $(or $(call git,log -1 --format='%an <%ae>'),Local build <root@localhost>)
SOURCE_DATE_EPOCH ?= $(or $(call git,log -1 --format=%ct),$(shell date +%s))
PACK = CGO_ENABLED=0 go run -trimpath ./cmd/release -version $(VERSION) -time $(SOURCE_DATE_EPOCH) -maintainer "$(MAINTAINER)"
SIGN = gpg --batch --local-user "$(GPG_KEY)" --armor --detach-sign

# Compiling takes minutes, so these checks come first. The tools aren't prerequisites, which make -j would start at once.
fail = { echo "$1" >&2; exit 1; }
.PHONY: package-requirements release-requirements
package-requirements:
	@command -v go >/dev/null || $(call fail,the go command is missing; install Go from https://go.dev/dl)
	@[[ "$(VERSION)" =~ ^v[0-9]+\.[0-9]+\.[0-9]+(-[0-9A-Za-z.-]+)?$$ ]] || $(call fail,VERSION=$(VERSION) is invalid; write it as v1.2.3)
	@[[ "$(ARCH)" =~ ^(amd64|arm64)$$ ]] || $(call fail,there are no packages for ARCH=$(ARCH); choose amd64 or arm64)
	@[[ "$(SOURCE_DATE_EPOCH)" =~ ^[0-9]+$$ ]] || $(call fail,SOURCE_DATE_EPOCH is invalid; give the seconds since 1970)

release-requirements: package-requirements
	@IFS= pattern="$(CA_CERTS)"; grep -qs 'BEGIN CERTIFICATE' $$pattern /dev/null || \
		$(call fail,no CA certificates in $(CA_CERTS); install ca-certificates or set CA_CERTS)
	@test -z "$(GPG_KEY)" || $(SIGN) </dev/null >/dev/null || $(call fail,gpg can't sign with GPG_KEY=$(GPG_KEY); import or unlock the key)

# The binary for this machine is needed too, because it generates the man pages. Earlier packages are removed from
# dist/, so that dist/pier_*.deb matches one file.
GOARCH_OF_HOST = $(shell go env GOHOSTARCH)
ARCH = $(GOARCH_OF_HOST)
DIST = dist
.PHONY: package
package: package-requirements ## build only the deb and rpm packages of VERSION into dist/, for this machine or for ARCH
	$(MAKE) tool-nfpm cross VERSION=$(VERSION) PLATFORMS="$(sort linux/$(ARCH) $(shell go env GOHOSTOS)/$(GOARCH_OF_HOST))"
	$(if $(filter dist,$(DIST)),rm -f dist/pier_*.deb dist/pier-*.rpm)
	$(PACK) -only-packages $(ARCH) -dist $(DIST)

.PHONY: release
release: release-requirements ## build archives, packages, the image and SBOMs of VERSION into dist/; GPG_KEY signs
	$(MAKE) tool-nfpm tool-cyclonedx-gomod cross VERSION=$(VERSION) PLATFORMS="linux/amd64 linux/arm64 darwin/amd64 darwin/arm64"
	rm -rf dist
	$(PACK) -ca-certs "$(CA_CERTS)"
	$(if $(GPG_KEY),$(SIGN) dist/SHA256SUMS)

##@ Tools

.PHONY: clients
clients: $(addprefix tool-,crane oras regctl helm compose-v5 cosign registry) ## install the clients that the Docker tests use

# These take minutes to compile, so only nightly suites and benchmarks use them. containerd 2 and cosign 2 have their
# own folders, outside PATH, because the other tests need Debian's containerd and the current cosign.
.PHONY: large-clients
large-clients: $(addprefix tool-,buildkitd buildctl containerd2/containerd containerd2/ctr cosign2/cosign) ## install BuildKit, containerd 2 and cosign 2

# $(call tool,NAME,PACKAGE,VERSION,COMMAND,SUFFIX,MODULE) declares the target tool-NAME, which installs a Go program with
# COMMAND and links it into $(BIN). The file's name contains VERSION and SUFFIX, so a new value rebuilds the program.
# `go install PACKAGE@VERSION` refuses a module whose go.mod excludes or replaces others. Name such a module in MODULE,
# and COMMAND runs inside its downloaded source.
define tool
.PHONY: tool-$1
tool-$1: .build/tools/$1-$3$5
	@mkdir -p $(dir $(BIN)/$1) && ln -f $$< $(BIN)/$1

.build/tools/$1-$3$5:
	$(if $6,go mod download $6@$3 && cd "`go list -m -f '{{.Dir}}' $6@$3`" &&) \
		GOBIN=$$(abspath $$@.new) GOGC=400 CGO_ENABLED=0 $4 -trimpath $(if $6,-mod=readonly $2,$2@$3)
	@mv $$@.new/* $$@ && rmdir $$@.new
endef

INSTALL := go install

# The clients take far longer to compile than to run, so only their standard library is optimized. Pier's own builds
# share that library through Go's build cache.
INSTALL_QUICKLY := go install -gcflags='all=-N -l -dwarf=false' -gcflags=std= -ldflags='-s -w'

# govulncheck can only parse the standard library of the Go version that built it. An SBOM contains the checksum of the
# program that wrote it, so that program's build must be as reproducible as the release.
INSTALL_FOR_RELEASE := GOTOOLCHAIN=$(RELEASE_GO) go install

$(eval $(call tool,golangci-lint,github.com/golangci/golangci-lint/v2/cmd/golangci-lint,v2.16.0,$(INSTALL)))
$(eval $(call tool,actionlint,github.com/rhysd/actionlint/cmd/actionlint,v1.7.12,$(INSTALL_QUICKLY)))
$(eval $(call tool,gremlins,github.com/go-gremlins/gremlins/cmd/gremlins,v0.6.0,$(INSTALL_QUICKLY)))
$(eval $(call tool,indexdb,golang.org/x/vulndb/cmd/indexdb,v0.0.0-20261105234957-e22db6528018,$(INSTALL)))
$(eval $(call tool,govulncheck,golang.org/x/vuln/cmd/govulncheck,v1.11.0,$(INSTALL_FOR_RELEASE),-$(RELEASE_GO)))
$(eval $(call tool,nfpm,github.com/goreleaser/nfpm/v2/cmd/nfpm,v2.49.1,$(INSTALL_FOR_RELEASE),-$(RELEASE_GO)))
$(eval $(call tool,cyclonedx-gomod,github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod,v1.10.0,$(INSTALL_FOR_RELEASE),-$(RELEASE_GO)))
$(eval $(call tool,registry,github.com/distribution/distribution/v3/cmd/registry,v3.1.3,$(INSTALL)))
$(eval $(call tool,crane,github.com/google/go-containerregistry/cmd/crane,v0.22.1,$(INSTALL_QUICKLY)))
$(eval $(call tool,oras,oras.land/oras/cmd/oras,v1.3.6,$(INSTALL_QUICKLY)))
$(eval $(call tool,regctl,github.com/regclient/regclient/cmd/regctl,v0.11.7,$(INSTALL_QUICKLY)))
$(eval $(call tool,helm,helm.sh/helm/v4/cmd/helm,v4.3.1,$(INSTALL_QUICKLY)))
$(eval $(call tool,helm3/helm,helm.sh/helm/v3/cmd/helm,v3.22.1,$(INSTALL_QUICKLY)))
$(eval $(call tool,compose-v5,github.com/docker/compose/v5/cmd,v5.0.2,$(INSTALL_QUICKLY)))
$(eval $(call tool,cosign,github.com/sigstore/cosign/v3/cmd/cosign,v3.1.1,$(INSTALL_QUICKLY)))
$(eval $(call tool,cosign2/cosign,github.com/sigstore/cosign/v2/cmd/cosign,v2.6.5,$(INSTALL_QUICKLY)))
$(eval $(call tool,buildkitd,./cmd/buildkitd,v0.35.1,$(INSTALL_QUICKLY),,github.com/moby/buildkit))
$(eval $(call tool,buildctl,./cmd/buildctl,v0.35.1,$(INSTALL_QUICKLY),,github.com/moby/buildkit))
$(eval $(call tool,containerd2/containerd,github.com/containerd/containerd/v2/cmd/containerd,v2.4.2,$(INSTALL_QUICKLY)))
$(eval $(call tool,containerd2/ctr,github.com/containerd/containerd/v2/cmd/ctr,v2.4.2,$(INSTALL_QUICKLY)))
$(eval $(call tool,grype,github.com/anchore/grype/cmd/grype,v0.121.3,$(INSTALL)))
$(eval $(call tool,trivy,github.com/aquasecurity/trivy/cmd/trivy,v0.76.1,$(INSTALL)))

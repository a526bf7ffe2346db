# Bare `make` prints what there is.
.DEFAULT_GOAL := help
SHELL := /bin/bash
BIN := .build/bin
IMAGE ?= pier
VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)
# The standard library of the Go version in go.mod has known vulnerabilities, so releases are built with a newer one.
RELEASE_GO := go1.27.3
GOLANGCI_LINT_VERSION := v2.15.0
GOVULNCHECK_VERSION := v1.9.0
VULNDB_VERSION := v0.0.0-20261105234957-e22db6528018
DISTRIBUTION_VERSION := v3.1.3
HELM3_VERSION := v3.22.1
NFPM_VERSION := v2.48.0
CYCLONEDX_VERSION := v1.10.0
GRYPE_VERSION := v0.121.3
TRIVY_VERSION := v0.74.0
BENCHTIME ?= 1s

.PHONY: help
help: ## print the targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## /{printf "  make %-14s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

.PHONY: build
build: ## build bin/pier for this machine
	CGO_ENABLED=0 go build -trimpath -ldflags "-X main.version=$(VERSION)" -o bin/pier ./cmd/pier

.PHONY: dev
dev: ## run a three-node cluster on 127.0.0.1:5001-5003
	go run ./cmd/pier dev

.PHONY: test
test: ## run the tests
	go test ./...

.PHONY: test-long
test-long: ## run the tests with all their repetitions, as CI does
	LONG_TESTS=1 go test ./...

.PHONY: race
race: ## run the tests with the race detector
	.ci/race ./...

.PHONY: check
check: lint test ## what must pass before a commit: the linters and the tests

.PHONY: lint
lint: $(BIN)/golangci-lint ## run the linters of .golangci.yml, also on the tests behind build tags
	$(BIN)/golangci-lint run
	cd test/e2e/chart && ../../$(BIN)/golangci-lint fmt --diff

$(BIN)/golangci-lint:
	GOBIN=$(abspath $(BIN)) go install github.com/golangci/golangci-lint/v2/cmd/golangci-lint@$(GOLANGCI_LINT_VERSION)

.PHONY: vuln
vuln: $(BIN)/govulncheck $(BIN)/indexdb ## look for known vulnerabilities in what the program calls
	.ci/vuln

$(BIN)/govulncheck:
	GOBIN=$(abspath $(BIN)) go install golang.org/x/vuln/cmd/govulncheck@$(GOVULNCHECK_VERSION)

# makes a database of what golang.org/x/vulndb has; the contents are always the newest
$(BIN)/indexdb:
	GOBIN=$(abspath $(BIN)) go install golang.org/x/vulndb/cmd/indexdb@$(VULNDB_VERSION)

# Only the released binaries and the vulnerability check use RELEASE_GO, which the go command downloads. govulncheck must be
# built with it too, or it can't parse that version's standard library. Everything else uses the installed Go.
cross release vuln $(BIN)/govulncheck: export GOTOOLCHAIN := $(RELEASE_GO)

# These tools are rebuilt when RELEASE_GO may have changed.
$(BIN)/govulncheck $(BIN)/nfpm $(BIN)/cyclonedx-gomod: Makefile

PLATFORMS ?= linux/amd64 linux/arm64 linux/arm darwin/amd64 darwin/arm64
.PHONY: cross
cross: ## build for linux and darwin, amd64 and arm64, and for 32-bit ARM, without cgo, into bin/
	@for platform in $(PLATFORMS); do \
		os=$${platform%/*} arch=$${platform#*/}; echo "bin/pier-$$os-$$arch"; \
		CGO_ENABLED=0 GOOS=$$os GOARCH=$$arch go build -trimpath -buildvcs=false -ldflags "-s -w -X main.version=$(VERSION)" -o bin/pier-$$os-$$arch ./cmd/pier || exit 1; \
	done

.PHONY: image
image: ## build the container image "pier" from the local Go toolchain, without any base image
	rm -rf .build/image && mkdir -p -m 0700 .build/image/root/data .build/image/root/secret .build/image/root/backup
	CGO_ENABLED=0 GOOS=linux go build -trimpath -ldflags "-s -w -X main.version=$(VERSION)" -o .build/image/pier ./cmd/pier
	@for f in "$$SSL_CERT_FILE" /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt /etc/ssl/cert.pem; do \
		if [ -s "$$f" ]; then cp -L "$$f" .build/image/ca-certificates.crt && chmod 0644 .build/image/ca-certificates.crt && break; fi; done
	@test -s .build/image/ca-certificates.crt || { echo "no CA certificates on this machine (install ca-certificates)"; exit 1; }
	DOCKER_BUILDKIT=$${DOCKER_BUILDKIT:-0} docker build -q -t $(IMAGE) -f deploy/Dockerfile.local .build/image

# Mozilla's CAs as Debian and Ubuntu install them. Unlike the bundle in /etc/ssl, they don't include this machine's own CAs.
CA_CERTS ?= /usr/share/ca-certificates/mozilla/*.crt
MAINTAINER ?= $(shell git log -1 --format='%an <%ae>')
SOURCE_DATE_EPOCH ?= $(shell git log -1 --format=%ct)
.PHONY: release
release: $(BIN)/nfpm $(BIN)/cyclonedx-gomod ## build archives, packages, the image and SBOMs of VERSION into dist/; GPG_KEY signs
	$(MAKE) cross VERSION=$(VERSION) PLATFORMS="linux/amd64 linux/arm64 darwin/amd64 darwin/arm64"
	rm -rf dist
	PATH="$(abspath $(BIN)):$$PATH" CGO_ENABLED=0 go run -trimpath ./cmd/release -version $(VERSION) \
		-time $(SOURCE_DATE_EPOCH) -maintainer "$(MAINTAINER)" -ca-certs "$(CA_CERTS)"
	$(if $(GPG_KEY),gpg --batch --local-user "$(GPG_KEY)" --armor --detach-sign dist/SHA256SUMS)

$(BIN)/nfpm:
	GOBIN=$(abspath $(BIN)) CGO_ENABLED=0 go install -trimpath github.com/goreleaser/nfpm/v2/cmd/nfpm@$(NFPM_VERSION)

# An SBOM contains the checksum of this program, so its build must be reproducible too.
$(BIN)/cyclonedx-gomod:
	GOBIN=$(abspath $(BIN)) CGO_ENABLED=0 go install -trimpath github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod@$(CYCLONEDX_VERSION)

.PHONY: test-release
test-release: clients ## build a release twice into dist/, and install and run its files
	$(MAKE) release VERSION=v0.2.0
	go test -tags e2e -count=1 -timeout 20m -v ./test/e2e/release

.PHONY: fuzz
fuzz: ## run every fuzz target for FUZZTIME (30s)
	@.ci/fuzz $${FUZZTIME:-30s}

.PHONY: bench
bench: ## run every benchmark and print one table
	@.ci/bench $(BENCHTIME)

.PHONY: bench-peers
bench-peers: build $(BIN)/registry ## compare the speed of one node with other registries, as root
	PATH=$(abspath $(BIN)):$$PATH go run ./test/bench/peers

.PHONY: bench-fleet
bench-fleet: build $(BIN)/registry ## let up to 1,000 machines pull at once, from Pier and from distribution, as root
	PATH=$(abspath $(BIN)):$$PATH go run ./test/bench/peers -fleet

.PHONY: bench-cache
bench-cache: build $(BIN)/registry ## compare pulls through an upstream with distribution's proxy mode, as root
	PATH=$(abspath $(BIN)):$$PATH go run ./test/bench/peers -cache -rounds 5

.PHONY: bench-import
bench-import: build $(BIN)/registry ## compare pier import with skopeo sync, as root
	PATH=$(abspath $(BIN)):$$PATH go run ./test/bench/peers -import -rounds 5

.PHONY: bench-large
bench-large: build ## show how costs grow from 15,000 to 150,000 images; ARGS takes the flags of test/bench/large
	go run ./test/bench/large $(ARGS)

$(BIN)/registry:
	GOBIN=$(abspath $(BIN)) go install github.com/distribution/distribution/v3/cmd/registry@$(DISTRIBUTION_VERSION)

.PHONY: conformance
conformance: ## run the official conformance suite: one node, three, three with leaders killed
	go run ./test/e2e/conformance

.PHONY: clients
clients: ## install the Go programs of the Docker tests, at their pinned versions, into .build/bin
	@.ci/clients

.PHONY: test-docker
test-docker: image clients ## run the tests that need a Docker engine, skopeo and podman
	go test -tags e2e -count=1 -timeout 20m -v ./test/e2e/docker/... ./test/kit/process ./test/repo/monitoring

.PHONY: test-chart
test-chart: image clients $(BIN)/helm3/helm ## check the chart with Helm 3 and 4, and run its pods with Docker, as root
	cd test/e2e/chart && PATH=$(abspath $(BIN))/helm3:$$PATH go test -count=1 -skip PodsInDocker ./...
	cd test/e2e/chart && PATH=$(abspath $(BIN)):$$PATH go test -count=1 ./...

$(BIN)/helm3/helm:
	GOBIN=$(abspath $(BIN))/helm3 go install helm.sh/helm/v3/cmd/helm@$(HELM3_VERSION)

.PHONY: test-disks
test-disks: ## run the tests that mount small disks, as root
	go test -tags e2e -count=1 -timeout 5m -run '^Test(FullDisk|Host)' ./test/integration/promises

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

.PHONY: chaos
chaos: ## run real nodes through ten minutes of power cuts and other faults, ten more in zones, and every case, as root
	go run ./test/chaos -minutes 10
	go run ./test/chaos -zones -minutes 10
	go run ./test/chaos -case all

.PHONY: test-upgrade
test-upgrade: ## upgrade a cluster from the previous version, and restore the backups of all versions
	go test -tags e2e -count=1 -timeout 15m ./test/e2e/upgrade

.PHONY: test-ldap
test-ldap: ## run the tests that need Debian's slapd
	go test -tags e2e -count=1 -timeout 5m ./test/e2e/ldap

.PHONY: test-s3
test-s3: ## back up to a real Ceph gateway and restore from it; needs Debian's ceph-mon, ceph-osd and radosgw
	go test -tags e2e -count=1 -timeout 10m ./test/e2e/s3

MISSING_SCANNERS := $(foreach name,grype trivy,$(if $(shell command -v $(name)),,$(BIN)/$(name)))
.PHONY: test-scanners
test-scanners: $(MISSING_SCANNERS) ## scan with real Grype and Trivy; needs sqlite3; ARGS=-update records their output
	PATH="$$PATH:$(abspath $(BIN))" go test -tags e2e -count=1 -timeout 15m ./test/e2e/scanners $(ARGS)

$(BIN)/grype:
	GOBIN=$(abspath $(BIN)) go install github.com/anchore/grype/cmd/grype@$(GRYPE_VERSION)

$(BIN)/trivy:
	GOBIN=$(abspath $(BIN)) GOEXPERIMENT=jsonv2 go install github.com/aquasecurity/trivy/cmd/trivy@$(TRIVY_VERSION)

.PHONY: test-browser
test-browser: ## run the tests of the web UI in Debian's chromium-headless-shell; needs Docker and MkDocs
	go test -tags e2e -count=1 -timeout 5m ./test/e2e/browser

.PHONY: docs
docs: ## build the manual as a searchable site in .build/site; needs Debian's mkdocs and mkdocs-material
	mkdocs build --strict

.PHONY: screenshots
screenshots: ## save pictures of every page of the web UI in .build/screenshots
	rm -rf .build/screenshots && mkdir -p .build/screenshots
	PIER_SCREENSHOTS=$(CURDIR)/.build/screenshots go test -tags e2e -count=1 -run '^TestPages$$' ./test/e2e/browser

.PHONY: ci
ci: ## everything, as CI does it
	.ci/run

.PHONY: clean
clean: ## remove what make made, caches and installed tools too
	rm -rf bin dist .build

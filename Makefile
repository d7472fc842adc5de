# `make` alone lists what there is.
SHELL := /bin/bash

VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)
COMMIT ?= $(shell git rev-parse HEAD 2>/dev/null)
# The commit's time, so that the same source gives the same binary.
BUILD_TIME ?= $(shell TZ=UTC git log -1 --format=%cd --date=format-local:%Y-%m-%dT%H:%M:%SZ 2>/dev/null)
LDFLAGS := -s -w -X main.version=$(VERSION) -X main.commit=$(COMMIT) -X main.buildTime=$(BUILD_TIME)
NODES ?= 3
TOPOLOGY ?= basic
MINUTES ?= 3
SEED ?= 0

# Tests begin in the order in which they are named: those that take minutes
# first, so that no processor waits for them at the end. In the lab that is the
# alphabet backwards.
LONGEST := ./node/daemon ./store ./gossip ./node/cli
# Nothing there runs beside anything else (node/rules_test.go), so that the race
# detector would find nothing and make the property tests six times as slow.
PURE := ./topology ./node/workload/...
# Tests that leave the race detector out, in packages whose others run with it.
NO_RACE_FILES = $(shell grep -rl --include='*_test.go' '^//go:build !race$$' .)
# The lab's own tests: the others of their packages have run in test-unit.
LAB_FILES = $(shell grep -rl --include='*_test.go' '^//go:build lab$$' .)
LONG_FILES = $(shell grep -rl --include='*_test.go' '^//go:build lab && long$$' .)
tests_of = ^($(shell sed -nE 's/^func (Test[A-Za-z0-9_]+)\(t \*testing\.T\).*/\1/p' $(1) | sort -u | paste -sd'|'))$$
# lint has all of vet. The part that `go test` runs would go through every library again, with and without the race detector.
GO_TEST := go test -vet=off
STATICCHECK := bin/staticcheck-v0.8.2

# One set for everything, so that what one target has compiled serves the others.
export GOFLAGS := -buildvcs=false -trimpath
export CGO_ENABLED := 0
# Property tests draw the same cases each time; with 0, others.
export RAPID_SEED ?= 1
# A program with the race detector sleeps a second before it exits, and the tests start hundreds of them.
export GORACE ?= atexit_sleep_ms=10

.PHONY: help build bin/piccolo-arm64 demo test test-in-turn test-unit test-lab test-long lint bench chaos release proto clean

help: ## This page
	@echo "Piccolo: a container cluster for boards. Targets:"
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/^([a-z-]+):.*## (.*)/  make \1\t\2/' | expand -t 22
	@echo "Variables: NODES=$(NODES) TOPOLOGY=$(TOPOLOGY) (demo), MINUTES=$(MINUTES) SEED=$(SEED) (chaos), VERSION=$(VERSION) (build, release)"

build: ## bin/piccolo, one static binary
	go build -ldflags '$(LDFLAGS)' -o bin/piccolo .

# For the lab's arm64 boards.
bin/piccolo-arm64:
	GOARCH=arm64 go build -ldflags '$(LDFLAGS)' -o $@ .

demo: build ## A cluster of NODES=3 boards on this machine, until Ctrl-C (root); TOPOLOGY=edge-cloud or multi-cluster
	scripts/deps lab
	scripts/lab/demo $(NODES) $(TOPOLOGY)

test: ## Every test, the lab's too, and three minutes of chaos (root; installs what it needs)
	scripts/deps all
	@# What build compiles lint needs too. Then lint takes the time in which the tests wait.
	$(MAKE) --no-print-directory build $(STATICCHECK)
	$(MAKE) --no-print-directory -j2 lint test-in-turn NICE='nice -n 19'

# Side by side these would take the processors from each other's clusters.
test-in-turn:
	$(MAKE) --no-print-directory test-unit
	$(MAKE) --no-print-directory test-lab
	$(MAKE) --no-print-directory chaos MINUTES=3 SEED=1

test-unit: ## The tests that need neither root nor Podman, with the race detector
	$(GO_TEST) $(PURE)
	$(GO_TEST) -run '$(call tests_of,$(NO_RACE_FILES))' $$(dirname $(NO_RACE_FILES) | sort -u)
	CGO_ENABLED=1 $(GO_TEST) -race -timeout 30m $(LONGEST)
	@# The others wait about half of their time.
	CGO_ENABLED=1 $(GO_TEST) -race -p $$((2 * $$(nproc))) $$(go list ./... | grep -vxF "$$(go list $(PURE) $(LONGEST))")

test-lab: build ## The tests with real Podman, systemd and several hosts (root)
	scripts/deps lab rootfs release
	$(GO_TEST) -tags lab -run '$(call tests_of,$(LAB_FILES))' -timeout 40m -p 2 $$(dirname $(LAB_FILES) | sort -ru)

test-long: build bin/piccolo-arm64 ## What takes too long for every change: ten boards, arm64, the console, going back a release, the measurements, half an hour of chaos (root)
	scripts/deps lab rootfs arm kernel browser
	RAPID_SEED=0 RAPID_CHECKS=1000 $(GO_TEST) $(PURE)
	$(GO_TEST) -tags lab,long -run '$(call tests_of,$(LONG_FILES))' -timeout 120m -p 1 -parallel $$(nproc) $$(dirname $(LONG_FILES) | sort -u)
	$(MAKE) --no-print-directory chaos MINUTES=30
	bin/chaos -binary bin/piccolo -older $$(scripts/lab/build piccolo 0bffca2) -traffic=false -for 5m

lint: $(STATICCHECK) ## gofmt, go vet, staticcheck, shellcheck
	@test -z "$$(gofmt -l . | tee /dev/stderr)" || { echo "gofmt: the files above are not formatted: gofmt -w them"; exit 1; }
	$(NICE) go vet -tags lab,long ./...
	$(NICE) $(STATICCHECK) -tags lab,long ./...
	shellcheck -x $$(git ls-files -co --exclude-standard scripts node .ci | xargs grep -lE '^#!.*(ba)?sh' )

# Not under NICE: on a busy machine the download would then time out.
bin/staticcheck-%:
	GOBIN='$(CURDIR)/bin' go install honnef.co/go/tools/cmd/staticcheck@$*
	mv bin/staticcheck $@

bench: build ## Measure the promises: a table, and bench.json (root)
	scripts/deps lab bench
	go run ./scripts/bench -binary bin/piccolo -json bench.json

chaos: build ## Break a cluster in the lab for MINUTES=3, with SEED=n the same way again (root)
	scripts/deps lab
	go build -o bin/chaos ./scripts/chaos
	bin/chaos -binary bin/piccolo -for $(MINUTES)m -seed $(SEED)

release: ## dist/: signed tarballs for all boards and Macs, or for ARCH=arm64; and dist/piccolo for this machine
	@go run ./scripts/release/build -version '$(VERSION)' -time '$(BUILD_TIME)' -ldflags '$(LDFLAGS)'

proto: ## Generate the code of the wire format
	scripts/deps proto
	scripts/proto

clean: ## Remove what was built
	rm -rf bin dist bench.json

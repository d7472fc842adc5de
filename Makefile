# Run `make` to list the targets.
SHELL := /bin/bash

SOURCE := $(shell scripts/version)
VERSION ?= $(word 1,$(SOURCE))
COMMIT ?= $(word 2,$(SOURCE))
# The commit time, so that builds are reproducible.
BUILD_TIME ?= $(word 3,$(SOURCE))
LDFLAGS := -s -w -X main.version=$(VERSION) -X main.commit=$(COMMIT) -X main.buildTime=$(BUILD_TIME)
NODES ?= 3
TOPOLOGY ?= basic
MINUTES ?= 3
SEED ?= 0
SEEDS ?= 1
FAULTS ?= 0
OPERATIONS ?= 0
LOSSES ?= 0
EDITS ?=

# From 1.21 on, Go downloads the version that go.mod names. An older one would fail with an obscure error about GOFLAGS.
OLD_GO := $(shell GOFLAGS= GOTOOLCHAIN=local go version 2>/dev/null | grep -owE 'go1\.(1?[0-9]|20)')
ifneq ($(OLD_GO),)
$(error Piccolo needs Go $(shell sed -n 's/^go //p' go.mod) or newer, but found $(OLD_GO): install it from https://go.dev/dl)
endif

# All targets use the same flags, so that they share the build cache; scripts/release/build repeats them. The linker would
# discard the debugging information, and stack traces do not need it. The compiler, the linker and vet are faster if they
# collect garbage only at a limit; -toolexec keeps that setting from the tests.
export GOFLAGS := -buildvcs=false -trimpath -gcflags=all=-dwarf=false "-toolexec=env GOGC=off GOMEMLIMIT=1GiB"
export CGO_ENABLED := 0
# Property tests generate the same cases on every run. Use 0 for random cases.
export RAPID_SEED ?= 1
# By default the race detector delays every exit by a second, and the tests start hundreds of processes.
export GORACE ?= atexit_sleep_ms=10

STATICCHECK := bin/staticcheck-v0.8.2
# This package is tested alone: next to three compilers, its clusters get too little CPU time to keep a quorum.
CLUSTERS := ./node/daemon
# The other packages that have tests. They are tested in the order given, so the slowest come first.
SLOWEST := ./store ./gossip ./node/agent ./node/master ./node/cli
TESTED = $(shell go list -e -buildvcs=false -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./...)
PACKAGES = $(SLOWEST) $(filter-out $(CLUSTERS) $(SLOWEST),$(TESTED:piccolo.io/piccolo%=.%))
# test-slow has the tools, and the features other than volumes: most of them link a whole master for a few tests.
SLOW_PACKAGES = $(filter-out ./node/feature/volume%,$(filter ./node/feature/% ./scripts/%,$(PACKAGES)))
QUICK_PACKAGES = $(filter-out $(SLOW_PACKAGES),$(PACKAGES))
PURE := ./topology ./node/workload/...
# The race detector runs on the packages that start goroutines or use locks, except for those that run one command
# at a time. The slowest come first here too.
RACE = ./store ./gossip ./node/master $(shell grep -rlE --include='*.go' --exclude='*_test.go' \
	'^\s*go |\.Go\b|sync\.(RW)?Mutex|atomic\.' ./gossip ./node ./podman ./store | xargs dirname | sort -u | \
	grep -vE '^\./node/(daemon$$|cli|api/deploy|feature/install)|test($$|/)')
# Tests spend about half of their time waiting, so two packages run per CPU. lint runs vet.
UNIT_TEST = go test -vet=off -timeout 20m -p $$((2 * $$(getconf _NPROCESSORS_ONLN)))
# With UNPRIVILEGED=1, root builds the tests with its own caches, and the user nobody runs them.
USER_TEST = $(UNIT_TEST) $(if $(UNPRIVILEGED),-exec "'$(CURDIR)/scripts/unprivileged'")
# Go's test cache does not track the binary under test.
LAB_TEST := go test -vet=off -count 1
# $(call only,CONSTRAINT) expands to the arguments that select the tests in files with this build constraint.
# The reverse order puts scripts/system, the slowest package, first.
tagged = $(shell grep -rlx --include='*_test.go' '//go:build $(1)' . | xargs grep -l '^func Test')
tests = $(shell sed -nE 's/^func (Test[A-Za-z0-9_]+)\(t \*testing\.T\).*/\1/p' $(1) </dev/null | sort -u)
dirs = $(shell dirname $(tagged) | sort -ru)
only = -run '^($(subst $() ,|,$(call tests,$(tagged))))$$' $(dirs)

.PHONY: help build bin/piccolo-arm bin/piccolo-arm64 demo pictures test test-slow test-root test-race test-32bit test-console test-lab test-compose test-boards test-long lint lint-js lint-tools bench bench-peers figures chaos chaos-data chaos-life sim release proto clean

help: ## Show this help
	@echo "Piccolo: a container cluster for small boards. Targets:"
	@grep -hE '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/^([a-z0-9-]+):.*## (.*)/  make \1\t\2/' | expand -t 22
	@echo "Targets marked (root) need root and install their dependencies with apt."
	@echo "Variables: NODES=$(NODES) TOPOLOGY=$(TOPOLOGY) (demo), MINUTES=$(MINUTES) SEED=$(SEED) (chaos), VERSION=$(VERSION) (build, release)"

build: ## Build the static binary bin/piccolo
	go build -ldflags '$(LDFLAGS)' -o bin/piccolo .

bin/piccolo-arm bin/piccolo-arm64:
	GOARCH=$(@:bin/piccolo-%=%) go build -ldflags '$(LDFLAGS)' -o $@ .

demo: build ## Run a cluster of NODES boards on this machine until Ctrl-C; TOPOLOGY=edge-cloud or multi-cluster (root)
	scripts/deps lab rootfs demo
	scripts/lab/demo $(NODES) $(TOPOLOGY)

# The pictures show the version without a commit, so they have a binary of their own.
pictures: export PICCOLO_BIN := $(CURDIR)/bin/pictures/piccolo
pictures: ## Renew the console's pictures in docs/console from the demo (root)
	scripts/deps lab rootfs demo browser
	go build -ldflags '$(LDFLAGS) -X main.version=$(firstword $(subst +, ,$(VERSION)))' -o '$(PICCOLO_BIN)' .
	$(LAB_TEST) -tags lab,long -timeout 1h -run '^TestPictures$$' ./scripts/console -pictures '$(CURDIR)/docs/console' -history $(or $(HISTORY),5m)

test: ## Run the short tests of the core and of volumes, with real etcd, memberlist and gRPC
	@echo go test -short
	@$(USER_TEST) -short $(QUICK_PACKAGES)

test-slow: ## Run the other tests that need only Go: whole daemons, slow scenarios, features and tools
	$(USER_TEST) $(CLUSTERS)
	@echo go test: the slow scenarios
	@selection=$$(scripts/slow-tests $(QUICK_PACKAGES)) && $(USER_TEST) $$selection
	@echo go test: features and tools
	@$(USER_TEST) $(SLOW_PACKAGES)

test-root: ## Run the few unit tests that need root (root)
	scripts/deps lab
	$(UNIT_TEST) -run 'AsRoot$$' $$(grep -rlE --include='*_test.go' '^func Test\w+AsRoot\(' . | xargs dirname | sort -u)

test-race: ## Run the short tests with the race detector (needs a C compiler)
	@echo go test -race -short
	@CGO_ENABLED=1 $(UNIT_TEST) -race -short $(CLUSTERS)
	@CGO_ENABLED=1 $(UNIT_TEST) -race -short $(RACE)

# Compiling the whole program again would take minutes. lint checks that it opens files through this package.
test-32bit: ## Test files above 2 GiB as a 32-bit program
	GOARCH=$(if $(filter arm%,$(shell go env GOHOSTARCH)),arm,386) $(UNIT_TEST) ./node/host/disk

# The second test shows that a script error fails the first.
test-console: ## Deploy an app in the console and open its pages, in Chromium; the cluster runs in the test process
	@command -v chromium >/dev/null || scripts/deps browser
	$(LAB_TEST) -tags lab,long -run '^Test(MainPages|PageChecksDetectFaults)$$' ./scripts/console -inprocess

# Everything is built and synced first: a compiler or a large write-back next to a test stalls its etcd.
# Two tests run alone, even if another has failed. TestIoT needs two CPUs. TestExclusive has eight boards, and each
# election caused by a stall restarts the waits that it tests.
test-lab: build ## Run the tests with real Podman, systemd and several hosts (root)
	scripts/deps lab rootfs release web
	scripts/lab/prepare
	$(LAB_TEST) -tags lab -timeout 30m -p 2 -skip '^Test(IoT|Exclusive)$$' $(call only,lab); status=$$?; \
	$(LAB_TEST) -tags lab -timeout 20m -parallel 1 -run '^Test(IoT|Exclusive)$$' ./scripts/system && exit $$status

test-compose: build ## Compare SEEDS generated projects with Docker Compose; SEED=n repeats a run (root)
	scripts/deps lab rootfs compose
	micromamba create -q -y -p $(CURDIR)/bin/conda --override-channels -c conda-forge docker-compose
	scripts/lab/rootfs docker >/dev/null
	go build -ldflags '-s -w' -o bin/ ./scripts/compose ./scripts/compose/probe
	bin/compose -seed $(SEED) -seeds $(SEEDS)

test-boards: ## Install on three spare boards over SSH, measure, and uninstall: BOARDS="pi@a pi@b pi@c"; ARCH=arm64
	@test $(words $(BOARDS)) = 3 || { echo 'three boards are required, as in: make test-boards BOARDS="pi@a pi@b pi@c"' >&2; exit 2; }
	@$(MAKE) --no-print-directory release ARCH='$(or $(ARCH),arm64)' DIST=bin/boards
	go build -o bin/bench ./scripts/bench
	bin/bench boards -release bin/boards $(BOARDS)

test-long: build bin/piccolo-arm bin/piccolo-arm64 ## Run the long lab tests, the simulation and long chaos runs, before a release; a second run resumes (root)
	scripts/deps lab rootfs race release arm kernel demo browser backup nfs deploy dns scaling peers examples sim
	scripts/lab/prepare
	@scripts/long/run \
		"properties: RAPID_SEED=0 RAPID_CHECKS=1000 $(UNIT_TEST) -count 1 $(PURE)" \
		'race: make --no-print-directory test-race RACE=./...' \
		"agent model: $(UNIT_TEST) ./node/agent -run TestModel -model.nodes=30" \
		"mirror: $(UNIT_TEST) -count 1 -tags long ./node/feature/volume/disk/mirror" \
		'sim: make --no-print-directory sim SEED=1 OPERATIONS=200' \
		$(foreach dir,$(call dirs,lab && long),'lab: lab $(dir) $(call tests,$(filter $(wildcard $(dir)/*_test.go),$(call tagged,lab && long)))') \
		'chaos: make --no-print-directory chaos MINUTES=30' \
		'chaos-data: make --no-print-directory chaos-data FAULTS=1000' \
		'chaos-life: make --no-print-directory chaos-life OPERATIONS=300 FROM=c40c538f' \
		'two releases: bin/chaos -binary bin/piccolo -older $$(scripts/lab/build piccolo c40c538f) -traffic=false -for 5m'

lint: lint-tools ## Run gofmt, go vet, staticcheck, shellcheck and the portability and API checks
	@test -z "$$(gofmt -l . | tee /dev/stderr)" || { echo "gofmt: run gofmt -w on the files above"; exit 1; }
	go vet -tags lab,long,lint ./...
	$(STATICCHECK) -tags lab,long,lint ./...
	shellcheck -x $$(git ls-files -co --exclude-standard scripts node .ci | xargs grep -lE '^#!.*(ba)?sh' )
	go test -vet=off -count 1 -tags lint $(call only,lint)
	go run ./scripts/apidiff

lint-js: scripts/javascript/node_modules ## Check the new JavaScript files with ESLint and tsc (needs Node.js 26)
	scripts/javascript/check
	node --test scripts/javascript/check.test.js

scripts/javascript/node_modules: scripts/javascript/package-lock.json
	scripts/javascript/install

# Separate, because a download can time out when lint runs at a low priority.
lint-tools: $(STATICCHECK)

bin/staticcheck-%:
	GOBIN='$(CURDIR)/bin' go install honnef.co/go/tools/cmd/staticcheck@$*
	mv bin/staticcheck $@

bench: build bin/piccolo-arm64 ## Measure the performance targets, or the groups in ONLY; prints a table and writes bench.json (root)
	scripts/deps lab rootfs kernel backup compose browser transfers
	micromamba create -q -y -p $(CURDIR)/bin/restic --override-channels -c conda-forge restic
	go run ./scripts/bench -binary bin/piccolo -json bench.json -only '$(ONLY)'

bench-peers: build ## Compare Piccolo with its last release, Swarm, and Nomad if it is on the PATH; writes bin/peers.json (root)
	scripts/deps lab rootfs peers
	go run ./scripts/bench peers -binary bin/piccolo -previous $$(scripts/lab/build piccolo c40c538f) -json bin/peers.json -only '$(ONLY)'

figures: build ## Measure docs/benchmarks.json, and generate its page and the README's table; a second run resumes (root)
	scripts/deps lab rootfs
	{ scripts/lab/rootfs trixie && scripts/lab/rootfs firewalls && scripts/lab/images && scripts/lab/images real; } >/dev/null
	go build -o bin/bench ./scripts/bench
	sync
	bin/bench publish -binary bin/piccolo

chaos: build ## Inject random faults into a lab cluster for MINUTES; SEED=n repeats a run (root)
	scripts/deps lab
	go build -ldflags '-s -w' -o bin/chaos ./scripts/chaos
	bin/chaos -binary bin/piccolo -for $(MINUTES)m -seed $(SEED)

chaos-data: build ## The same with PostgreSQL on a protected volume; FAULTS=n injects n faults quickly (root)
	scripts/deps lab rootfs
	go build -ldflags '-s -w' -o bin/chaos ./scripts/chaos
	bin/chaos -binary bin/piccolo -database -boards 4 -clients 1 -traffic=false -switch bridge -within 10s \
		-for $(MINUTES)m -faults $(FAULTS) -seed $(SEED)

chaos-life: build ## Use a lab cluster as people do, for MINUTES or OPERATIONS=n; FROM=COMMIT begins with an upgrade (root)
	scripts/deps lab rootfs life
	go build -ldflags '-s -w' -o bin/chaos ./scripts/chaos
	bin/chaos -binary bin/piccolo -life -for $(MINUTES)m -operations $(OPERATIONS) -losses $(LOSSES) -seed $(SEED) \
		-edits '$(EDITS)' $(if $(FROM),-older $$(scripts/lab/build piccolo $(FROM)))

sim: ## Run OPERATIONS of chaos-life on simulated time, for each of SEEDS seeds; SEED=n is the first, EDITS=all runs only edits
	scripts/sim/kernel/build test -c -vet=off -o bin/sim ./scripts/sim
	scripts/sim/run $(SEED) $(SEEDS) $(OPERATIONS) $(LOSSES) '$(EDITS)'

release: ## Build signed tarballs in dist/ for all targets, or for ARCH=arm64, and dist/piccolo for this machine
	@go run ./scripts/release/build -version '$(VERSION)' -time '$(BUILD_TIME)' -ldflags '$(LDFLAGS)'

proto: ## Regenerate the protobuf code
	scripts/deps proto
	scripts/proto

clean: ## Remove build output
	rm -rf bin dist bench.json

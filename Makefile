# Everything a developer, CI or a visitor runs. `make demo` and `make test` install what is missing (.ci/setup says what and why).
#
# Compiled files live outside the clone, so that a fresh clone on the same machine does not compile everything again.
CACHE ?= $(if $(DM_CACHE),$(DM_CACHE),$(HOME)/.cache/dm)
export DM_CACHE := $(CACHE)
# .ci/tools puts MariaDB and the tools of the tests there.
export PATH := $(CACHE)/bin:$(PATH):/usr/sbin
export CARGO_TARGET_DIR ?= $(CACHE)/target
# The clients would send your own server's password to those of the tests, even with --no-defaults.
unexport MYSQL_PWD
# .ci/rocksdb puts the finished library there. Without this variable cargo compiles RocksDB itself, which takes half an hour of CPU time.
export ROCKSDB_LIB_DIR ?= $(CACHE)/rocksdb/lib
# For --version. Only the programs' main.rs read it, so a new commit recompiles no library. Without git it is "unknown".
ifndef DM_GIT_COMMIT
DM_GIT_COMMIT := $(shell test -e .git && git describe --always --dirty --abbrev=40 --exclude='*' 2>/dev/null)
endif
export DM_GIT_COMMIT
BIN := $(CARGO_TARGET_DIR)/debug
# With dm-faulty, the libraries have the same features as in the tests, which then reuse them.
BUILD = cargo build --locked -p dm-master -p dm-worker -p dm-proxy -p dmctl -p dm-faulty
# Runs the tests of tests/cases whose names contain the next word.
CASES = cargo test --locked --workspace --test cases
# Optimised programs with the RocksDB of the cache. That brings its own LZ4, so --config replaces the build script that would compile another.
BUILD_OPTIMISED = CARGO_TARGET_DIR=$(CACHE)/target-release cargo build --locked --release \
	--config "target.$$(rustc --print host-tuple).lz4.rustc-link-lib=[]" -p dm-master -p dm-worker -p dm-proxy -p dmctl

.PHONY: monitoring package package-test kubernetes-test
.PHONY: demo jepsen test test-all test-ci verify deny fix bench bench-ha release fuzz setup build sim matrix soak

# A line `## Group: text` directly above a target describes it. `make help` fails if a target has none.
# It shows only the groups Start and Check, which together should keep to about a dozen targets.
.DEFAULT_GOAL := help
.PHONY: help help-all
GROUPS := Start Check Develop Test Measure Release
## Develop: List the main targets
help:
	@awk -v groups='$(GROUPS)' -v shown='Start Check' -f .ci/help.awk Makefile
	@echo '`make help-all` also lists the targets for development, longer tests, benchmarks and releases.'

## Develop: List all targets
help-all:
	@awk -v groups='$(GROUPS)' -v shown='$(GROUPS)' -f .ci/help.awk Makefile
	@echo 'The comments in the Makefile explain the variables of each target.'

## Develop: Install the tools and servers that are missing
setup:
	@.ci/setup

.PHONY: setup-clients
## Develop: Also install the languages whose MySQL clients the tests run
setup-clients:
	@.ci/setup clients

# A three-master cluster migrates sharded MariaDB data while writers write, and survives the loss of its leader and a worker.
# Then a cutover moves a second application through dm-proxy.
# KEEP=1 leaves the cluster running and prints commands to play with. FULL=1 migrates a million rows, and proves from the binlogs
# that every change was applied once (except into TiDB, which has no binlog).
FULL_DEMO = --rows 130000 --tx-rate 40 $(if $(filter tidb,$(TARGET)),,--proof)
## Start: Migrate sample data through failures, and cut over (KEEP=1 leaves it running)
demo: build
	@$(BIN)/dm-demo $(if $(KEEP),--keep) $(if $(FULL),$(FULL_DEMO)) $(if $(TARGET),--target $(TARGET)) $(DEMO_ARGS)

## Start: Build the programs and the demo for development
build:
	@.ci/setup demo
	$(BUILD) -p dm-demo

# Unit and property tests, and a cross-section with real servers and processes. docs/development/contributing.md describes the suites.
## Check: Run the unit tests and a cross-section with real servers
test:
	@.ci/setup demo
	@tests/run quick $(TEST_ARGS)

# Every test, on every version of the servers. TEST_ARGS=name runs those whose name contains it.
## Check: Run every test, on every version of the servers; PART=3/8 runs one part
test-all: setup-clients
	@tests/run all $(TEST_ARGS)

# What CI runs after `make test`: .ci/selection.
## Test: Run what CI runs after `make test`
test-ci: setup
	@tests/run ci $(TEST_ARGS)

.PHONY: test-tidb
## Check: Try DM on the TiDB at TIDB_ADDR, in databases and accounts of its own
test-tidb:
	$(if $(TIDB_ADDR),,$(error set TIDB_ADDR to host:port of a TiDB, and TIDB_PASSWORD if root has one))
	@$(MAKE) build
	@.ci/tools mariadb mydumper
	TIDB_SERVER= $(CASES) topologies::tidb_trial::$(ONLY) -- --ignored --test-threads 1

# Reads only: what a change must pass before it is proposed.
## Check: Check a change before you propose it: format, lints and `make test`
verify: deny lint rustdoc
	$(MAKE) test

# Uses your toolchain. A newer clippy than that of .github/workflows/ci.yml may find more.
.PHONY: lint rustdoc
## Develop: Check the code with rustfmt and clippy
lint:
	@.ci/setup demo
	cargo fmt --all --check
	cargo clippy --locked --workspace --all-targets --keep-going -- -D warnings

## Develop: Check the doc comments, and run their examples
rustdoc:
	@.ci/setup demo
	RUSTDOCFLAGS="-D warnings" cargo doc --locked --workspace --no-deps
	cargo test --locked --workspace --doc

# The manual as a web site, in target/book.
.PHONY: docs reference
## Start: Build the manual as a web site, in target/book
docs:
	@.ci/mdbook build

# Regenerates docs/reference from the code; `make test` fails while a page is stale.
## Develop: Regenerate the manual's references from the code
reference: setup build
	UPDATE_EXPECT=1 cargo test --locked --workspace --test manual reference_

# Licences, duplicates, origins and known weaknesses of the crates that we depend on: deny.toml.
# Without a network the weaknesses are skipped, unless ADVISORIES=required.
## Develop: Check the licences and advisories of the dependencies
deny:
	@.ci/deny

## Develop: Format the code, and apply clippy's suggestions
fix:
	cargo fmt --all
	cargo clippy --locked --workspace --all-targets --fix --allow-dirty --allow-staged

# Fault runs: PROFILE=smoke, disks, routes, proxies, restores, ci or soak (TIME=seconds); SEED chooses another plan. jepsen/README.md says how to read them.
PROFILE ?= smoke
SEED ?= 1
TIME ?= 3600
## Check: Inject faults into a cluster, and verify that no change is lost or repeated
jepsen: setup
	$(BUILD) -p dm-drill
	@$(BIN)/dm-jepsen run $(PROFILE) --seed $(SEED) --time $(TIME) --out $(CACHE)/jepsen $(JEPSEN_ARGS)

# More seeds of the control plane's simulation than `make test-all` runs; a failure prints how to replay it. docs/development/proofs.md.
SEEDS ?= 2000
## Test: Simulate the control plane with SEEDS seeds
sim: setup
	cargo build --locked --workspace --bin dm-sim
	@$(BIN)/dm-sim --seeds $(SEEDS) $(SIM_ARGS)

# The crash matrix, whole: an owner killed or frozen at every named point; `make test-all` runs an eighth. SEED draws
# other moments; CELLS='commit kill' runs only cells whose text has that. docs/development/proofs.md.
CELLS ?= all
## Test: Kill or freeze a worker at every fail point
matrix: setup build
	DM_MATRIX='$(CELLS)' DM_SEED=$(SEED) $(CASES) matrix::nothing_is_lost -- --nocapture

# The differential run for TIME seconds: random histories of DDL and rows on every pair of servers in turn, source and target compared.
# `make test-all` plays a few on six pairs. HISTORY_SEED begins with another seed. docs/development/proofs.md.
# Then the DDL that needs a translation runs on every pair.
HISTORY_SEED ?= 1
## Test: Replicate random DDL and rows for TIME seconds
soak: setup
	DM_SOAK=$(TIME) DM_HISTORY_SEED=$(HISTORY_SEED) $(CASES) after_random_histories -- --nocapture
	DM_PAIRS=all $(CASES) servers::translation::what_one_version_takes -- --nocapture

# Validation under random writes, DDL, killed workers and a source failover, for TIME seconds, on several pairs of servers side by
# side. TIDB_SERVER adds TiDB. docs/development/proofs.md.
.PHONY: soak-validation
## Test: Validate under writes and faults for TIME seconds
soak-validation: setup build
	DM_SOAK=$(TIME) DM_SEED=$(SEED) $(CASES) validation::random:: -- \
		--nocapture --test-threads 3 $(if $(TIDB_SERVER),--include-ignored)

# Generated lives of merged tenants, from SEED on. INTO is mariadb, mysql or tidb. docs/development/proofs.md.
.PHONY: lives
## Test: Merge tenants that sign up, are upgraded, move and leave; LIVES=200
lives: setup build
	DM_SEED=$(SEED) DM_LIVES=$(or $(LIVES),20) $(CASES) lives_end_merged_in_$(or $(INTO),mariadb) -- \
		--nocapture --include-ignored

# One throttled copy under writes and DDL, for TIME seconds (two hours by default) and with little CPU time. It must end with equal
# rows, and the worker's memory must stay flat. PROGRAMS names a folder with optimised programs. docs/development/proofs.md.
.PHONY: soak-copy
LONG_TIME = $(if $(filter file,$(origin TIME)),7200,$(TIME))
## Test: Copy slowly under writes for TIME seconds (7200), and watch the memory
soak-copy: setup build
	DM_SOAK=$(LONG_TIME) DM_SEED=$(SEED) $(if $(PROGRAMS),DM_PROGRAMS=$(abspath $(PROGRAMS))) \
		$(CASES) rounds::long_copy:: -- --ignored --nocapture

# Three masters and two workers merge tenants for TIME seconds, under writes, rollouts, sign-ups, departures and faults; TIME=300 is a
# trial. It builds optimised programs, unless PROGRAMS names a folder with some. docs/development/soak.md.
.PHONY: soak-merge
## Test: Merge tenants under faults for TIME seconds (7200), and report what grows
soak-merge: setup
	$(if $(PROGRAMS),,$(BUILD_OPTIMISED))
	DM_SOAK=$(LONG_TIME) DM_SEED=$(SEED) DM_PROGRAMS=$(abspath $(or $(PROGRAMS),$(CACHE)/target-release/release)) \
		$(CASES) tenants::lives::soak:: -- --ignored --nocapture

# The differential run on the schema history of a real application: the .sql files of FOLDER, with random rows between their statements.
# PAIR='mysql-8.0 to tidb' chooses the servers. docs/development/proofs.md.
.PHONY: application
PAIR ?= mariadb-10.11 to mariadb-10.11
## Test: Replicate the schema history in FOLDER
application: setup
	DM_APPLICATION='$(abspath $(or $(FOLDER),$(error say FOLDER=…)))' DM_PAIR='$(PAIR)' DM_HISTORY_SEED=$(HISTORY_SEED) \
		$(CASES) the_schema_files_of_an_application -- --nocapture

# WordPress and a Django site are migrated, and what `dmctl check-statements` predicts is compared with what fails on the target.
# ONLY=django or ONLY=wordpress_mariadb selects the cases whose names begin so. TIDB_SERVER adds those into TiDB. docs/development/proofs.md.
.PHONY: applications
## Test: Migrate WordPress and a Django site
applications: setup-clients build
	$(CASES) applications::$(ONLY) -- --ignored --nocapture --test-threads 1 \
		$(if $(TIDB_SERVER)$(findstring tidb,$(ONLY)),,--skip tidb)

# A rolling upgrade to the working tree under writes. FROM is a git revision, or a folder with dm-master, dm-worker and dmctl.
# TIDB_SERVER adds a run into TiDB. docs/reference/cluster.md.
.PHONY: upgrade-test freeze-formats
## Test: Upgrade a running cluster from the revision FROM
upgrade-test: setup
	@tests/releases/upgrade.sh '$(or $(FROM),$(error set FROM to a git revision or a folder of programs))'

# Records the stored formats of a new release in tests/releases, once. docs/development/releasing.md.
## Release: Record the stored formats of a new release
freeze-formats: setup
	@tests/releases/freeze.sh $(RECORDING)

# Tasks read through a binlog file of more than 4 GiB, and resume at its end. Needs 10 GB in TMPDIR.
.PHONY: large-binlog
## Test: Read a binlog file of more than 4 GiB
large-binlog: setup
	DM_BINLOG_MB=4200 $(CASES) large_file -- --test-threads 1 --nocapture

# Schemathesis sends EXAMPLES generated requests to each operation of the HTTP API, and checks the responses against the
# OpenAPI document. Needs python3 with venv.
.PHONY: schemathesis
EXAMPLES ?= 20
SCHEMATHESIS_VERSION := 4.32.5
SCHEMATHESIS_VENV := $(CACHE)/schemathesis-$(SCHEMATHESIS_VERSION)
$(SCHEMATHESIS_VENV)/bin/schemathesis:
	python3 -m venv $(SCHEMATHESIS_VENV)
	$(SCHEMATHESIS_VENV)/bin/pip install --quiet schemathesis==$(SCHEMATHESIS_VERSION)
## Test: Send generated requests to the HTTP API
schemathesis: setup build $(SCHEMATHESIS_VENV)/bin/schemathesis
	SCHEMATHESIS=$(SCHEMATHESIS_VENV)/bin/schemathesis DM_EXAMPLES=$(EXAMPLES) \
		$(CASES) http_api::schemathesis:: -- --ignored --nocapture

# Coverage-guided fuzzing of what reads foreign bytes, FUZZ_SECONDS (60) for each target.
## Test: Fuzz the decoders, FUZZ_SECONDS each
fuzz: setup
	@sh worker/source/binlog/fuzz/run.sh

# Ratios measured side by side in one run; see docs/reference/bench.md. The programs are built as for production, except
# that RocksDB is the library in the cache.
## Check: Measure the copy, replication and the proxy
bench: setup
	@.ci/tools haproxy mydumper sysbench
	$(BUILD_OPTIMISED) -p dm-bench
	@$(CACHE)/target-release/release/dm-bench $(filter-out mariadb,$(TARGET)) $(BENCH_ARGS)

# Draws the production profile's results of the last `make bench`, for the manual.
.PHONY: bench-chart
## Measure: Draw the results of the last `make bench`
bench-chart:
	$(MAKE) bench BENCH_ARGS='chart docs/images/bench.svg'

# The same migration by our programs and by the original DM, whose programs are in the folder REAL_DM. TIDB_SERVER or TIDB_ADDR names
# the target. See docs/reference/bench.md.
.PHONY: bench-dm
## Measure: Compare with the original DM in the folder REAL_DM
bench-dm: setup
	$(if $(REAL_DM),,$(error set REAL_DM to the folder with dm-master, dm-worker and dmctl of the original DM))
	$(BUILD_OPTIMISED) -p dm-bench
	@$(CACHE)/target-release/release/dm-bench original $(BENCH_ARGS)

# How long the loss of a master or a worker is felt, beside etcd's figures in the same run; see docs/reference/failover.md. The
# programs are built as for production, except that RocksDB is the library in the cache.
## Measure: Measure failover times
bench-ha: setup
	@.ci/tools etcd ip nft
	$(BUILD_OPTIMISED) -p dm-bench
	@$(CACHE)/target-release/release/dm-bench-ha $(BENCH_ARGS)

# How long the console takes to render 1,000 tasks or 10,000 tables, without optimisation.
.PHONY: bench-console
## Measure: Measure how fast the console renders large pages
bench-console: setup
	cargo run --locked -p dm-web --example large_pages

# Photographs every screen of the browser tests into the cache, and copies those that the manual shows to docs/images.
.PHONY: screenshots
SCREENSHOTS := overview-light-1280 task-light-1280 error-light-1280 shards-light-1280 wizard-review-light-1280 \
	mirror-light-1280 cutover-checklist-light-1280 cutover-done-light-1280
## Develop: Retake the manual's screenshots of the console
screenshots: setup build
	mkdir -p $(CACHE)/screenshots
	DM_SCREENSHOTS=$(CACHE)/screenshots $(CASES) browser:: -- --test-threads 1
	cp $(SCREENSHOTS:%=$(CACHE)/screenshots/%.png) docs/images/

# Installs optimised programs into PREFIX/bin. RocksDB is copied from the cache into PREFIX/lib/dm instead of being compiled.
.PHONY: install uninstall
PREFIX ?= $(shell test -w /usr/local/bin -a -w /usr/local/lib && echo /usr/local || echo "$$HOME/.local")
INSTALLED = $(DESTDIR)$(patsubst ~/%,$(HOME)/%,$(PREFIX))
## Start: Install optimised programs into PREFIX/bin
install:
	@mkdir -p "$(INSTALLED)/bin" "$(INSTALLED)/lib/dm"
	@.ci/setup install
	$(BUILD_OPTIMISED)
	@deploy/install.sh $(CACHE)/target-release/release "$(INSTALLED)"

## Start: Remove what `make install` has installed
uninstall:
	rm -rf $(foreach file,bin/dm-master bin/dm-worker bin/dm-proxy bin/dmctl lib/dm,"$(INSTALLED)/$(file)")

# The programs for production. RocksDB is compiled into dm-master, so each program is one file that runs on any machine whose C library
# is as new as this one's.
## Release: Build the programs with RocksDB linked in
release:
	@.ci/setup install
	env -u ROCKSDB_LIB_DIR CARGO_TARGET_DIR=$(CACHE)/target-package cargo build --locked --release -p dm-master -p dm-worker -p dm-proxy -p dmctl
	@ls $(addprefix $(CACHE)/target-package/release/,dm-master dm-worker dm-proxy dmctl)

# Every alert fires in a test. Then Prometheus watches a short demo, which fails if a query of deploy/grafana or deploy/prometheus has
# no data. `make test-all` includes both; its demo is the test `the_demo_ends_well`.
## Test: Check the dashboards and alerts with Prometheus
monitoring: setup build
	@tests/prometheus/run.sh
	@$(BIN)/dm-demo --rows 5000 --prometheus

# Debian packages of `make release`, or of the programs in the folder PROGRAMS. docs/move/install.md.
PACKAGED = $(or $(PROGRAMS),$(CACHE)/target-package/release)
## Release: Build Debian packages
package: $(if $(PROGRAMS),,release)
	@deploy/debian/build.sh $(PACKAGED) $(CACHE)/packages

# The steps of a release, which .github/workflows/ci.yml runs for a tag. docs/development/releasing.md.
.PHONY: actionlint release-notes dist-programs dist dist-test image publish publish-arm64
DIST ?= target/dist
## Develop: Check the GitHub workflows
actionlint:
	@.ci/actionlint

## Release: Print the release notes of TAG
release-notes:
	@deploy/release/notes.sh "$$TAG"

# Programs for glibc 2.28. Needs micromamba or conda.
ARCHS ?= amd64 arm64
## Release: Cross-compile the programs for glibc 2.28
dist-programs:
	@.ci/setup dist
	@deploy/release/build.sh $(CACHE)/release/programs $(ARCHS)

RELEASED = $(or $(PROGRAMS),$(ARCHS:%=$(CACHE)/release/programs/%))
## Release: Build the files of a release into DIST
dist: $(if $(PROGRAMS),,dist-programs)
	@deploy/release/dist.sh $(DIST) $(RELEASED)

# Those programs migrate a table on glibc 2.28, the ones for ARM64 under qemu-user.
## Release: Migrate a table with those programs on glibc 2.28
dist-test: $(if $(PROGRAMS),,dist-programs)
	@tests/deploy/abi.sh
	@for programs in $(RELEASED); do tests/deploy/oldest-glibc.sh $$programs || exit; done

## Release: Build the container image for this machine's architecture
image:
	@deploy/release/image.sh $(DIST)

## Release: Publish the release TAG
publish:
	@deploy/release/publish.sh $(DIST) "$$TAG"

## Release: Add the image for ARM64 to the published release TAG
publish-arm64:
	@deploy/release/publish-arm64.sh "$$TAG"

# Installs and upgrades the packages under a running task, and runs the commands of the Dockerfile and the compose file.
# Needs root, and changes nothing on this machine.
## Release: Install and upgrade the packages under a running task
package-test: $(if $(PROGRAMS),,release)
	@.ci/tools mariadb ip
	@tests/deploy/run.sh $(PACKAGED)

# The Helm chart on a real node, with the programs of `make build` or those in the folder PROGRAMS. Needs root and cgroup v1, and changes
# no setting of this machine's kernel. docs/reference/tested.md.
## Release: Migrate a database with the Helm chart on a real kubelet
kubernetes-test: $(if $(PROGRAMS),setup,build)
	@.ci/tools ip nft
	@tests/deploy/kubernetes.sh $(or $(PROGRAMS),$(BIN))

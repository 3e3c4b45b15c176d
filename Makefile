# `make` lists the targets.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

# Seeds of the schedules that `make model` runs: first..end.
SEEDS ?= 0..200000

# Seeds of the clusters that `make sim` runs: first..end. Each runs for three simulated minutes.
SIM_SEEDS ?= 0..60

# Number of counters of `make expiry-test`.
COUNTERS ?= 1000000

# Number of keys of `make transfer`, `make chain` and `make backup-test`.
KEYS ?= 1000000

# Options of `make chaos`, like ARGS="--seed 42 --all", and of `make drill`, `lag`, `failover` and `peers`.
ARGS ?=

# Number of inputs for each decoder of `make fuzz`. TARGET=name runs one decoder only, and
# INPUT=file one input of it. A slow decoder stops after FUZZ_SECONDS.
RUNS ?= 2000000
FUZZ_SECONDS ?= 600
TARGET ?=
INPUT ?=

# The fuzzer is built with flags that count branches and check for overflows, in a directory of its
# own. The flags work with a stable compiler. Cargo applies them to build scripts too, unless the
# target is named.
FUZZ_DIRECTORY = $(TARGET_DIRECTORY)/fuzz
FUZZ_HOST = $(shell rustc -vV 2>/dev/null | sed -n 's/^host: //p')
FUZZ_FLAGS = -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
	-Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
	--cfg fuzzing -Cdebug-assertions -Coverflow-checks

# File for the figures of `make bench`.
RESULT ?= $(TARGET_DIRECTORY)/bench/one-node.json

# Directory of cargo's output, and directory for the packages of `make dist`.
TARGET_DIRECTORY = $(or $(CARGO_TARGET_DIR),target)
DIST ?= $(TARGET_DIRECTORY)/dist

# Parts of `make install-test`. Without `git`, MERIDIAN_BIN=file names the binary for `packages`.
PARTS ?= git packages crates

.PHONY: help build test model mutants fix demo dev dist sim chaos fuzz bench

help: ## lists the targets
	@grep -hE '^[a-z0-9-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/^([a-z0-9-]+):.*## /  make \1\t/' | expand -t 20

build: .setup ## builds the optimized binary: target/release/meridian
	cargo build --release --package meridian --bin meridian
	@echo "Built: $(TARGET_DIRECTORY)/release/meridian"

test: .setup ## runs the tests that need no other program; ONLY=text runs those with that in their names
	cargo test --no-fail-fast $(if $(ONLY),-- '$(ONLY)')

.PHONY: check
check: TEST_BROWSER = chromium
check: TEST_PROGRAMS = curl openssl python3
check: TEST_PACKAGES = python3-requests systemd
check: .setup .linters .nginx tools ## runs the rest of CI: lints, the simulator, and clusters of the binary that ships; takes ONLY
	@PATH="$(NGINX_PATH)" tests/run "$(abspath $(TARGET_DIRECTORY))"

.PHONY: test-full
test-full: ## runs `make test` and `make check` with their longest tests at full size
	MERIDIAN_FULL_SIZE=1 $(MAKE) --no-print-directory test
	MERIDIAN_FULL_SIZE=1 $(MAKE) --no-print-directory check

# The targets of `make test-all`. They run one after the other, because most need the whole machine.
CHECKS ?= demo test-full book upgrade-test semver redis-test redis-clients queue-jobs openapi-test backup-test s3-test \
	expiry-test model mutants sim chaos drill shop soak fuzz install-test clients-test kubernetes-test
.PHONY: test-all
test-all: ## runs the demo, `make test-full` and every longer check, and says which failed
	@failed=(); report=; \
	for check in $(CHECKS); do \
		began=$$SECONDS; result=ok; \
		$(MAKE) --no-print-directory $$check || { result=FAILED; failed+=($$check); }; \
		report+=$$(printf '\n%5d s  %-6s  make %s' $$((SECONDS - began)) $$result $$check); \
	done; \
	echo "$$report"; \
	(($${#failed[@]} == 0)) || { echo "Failed: $${failed[*]}" >&2; exit 1; }

.PHONY: planted-seeds
planted-seeds: ## stores a seed for each planted bug, so that `make check` need not search
	WRITE_SEEDS=1 $(MAKE) --no-print-directory check ONLY=bug

include tests/tools.mk

.PHONY: docs openapi openapi-test
docs: .setup ## writes the generated pages of the manual
	WRITE_DOCS=1 cargo test --quiet --lib -- manual::
	WRITE_DOCS=1 cargo test --quiet --test reference

# The site needs only the search of mdBook. It is not optimized, because it would take far longer to compile than it runs.
MDBOOK_VERSION = 0.5.4
MDBOOK = $(TOOLS)/mdbook-$(MDBOOK_VERSION)/bin/mdbook
.PHONY: book
book: $(MDBOOK) ## builds the manual as a site with search: target/book/index.html
	"$(MDBOOK)" build docs --dest-dir "$(abspath $(TARGET_DIRECTORY))/book"

$(MDBOOK):
	cargo install --quiet --locked --debug --config 'profile.dev.debug=false' --no-default-features --features search \
		--root "$(dir $(@D))" mdbook@$(MDBOOK_VERSION)

openapi: .setup ## writes /openapi.json anew from the types and routes of the API
	WRITE_OPENAPI=1 cargo test --quiet --lib -- http::routes::openapi

# The seed of `make openapi-test`, its number of requests for each operation, and the phases of Schemathesis.
OPENAPI_SEED ?= 1
OPENAPI_EXAMPLES ?= 100
OPENAPI_PHASES ?= examples,coverage,fuzzing,stateful
openapi-test: export OPENAPI_SEED := $(OPENAPI_SEED)
openapi-test: export OPENAPI_EXAMPLES := $(OPENAPI_EXAMPLES)
openapi-test: export OPENAPI_PHASES := $(OPENAPI_PHASES)
openapi-test: build .python-tools ## checks the answers to many generated requests against /openapi.json
	@echo "Schemathesis runs for a few minutes, and prints its report at the end."
	$(SUITE) cluster -- --nocapture openapi::

include tests/releases.mk

model: .setup ## runs the model fuzzer on SEEDS=first..end
	cargo run --release --quiet -p meridian-tests --bin meridian-model -- run --seeds $(SEEDS)

mutants: .setup ## plants each bug in turn, and counts the schedules that find it
	cargo run --release --quiet -p meridian-tests --bin meridian-model -- mutants

fix: .setup .linters ## formats the code and applies the fixes of the lints
	cargo fmt --all
	cargo clippy --release --workspace --features meridian/ceiling --all-targets --fix --allow-dirty --allow-staged

# Builds target/debug/meridian. `make test` shares this build.
QUICK_BUILD = cargo build --package meridian --bin meridian

demo: .setup ## starts three nodes, cuts one off, reconnects it, and shows that all agree
	@echo "Building Meridian without optimization. The first build takes 4 to 9 minutes on two cores."
	$(QUICK_BUILD)
	$(TARGET_DIRECTORY)/debug/meridian demo

dist: build ## packs the binary as .tar.gz and .deb (Linux with glibc 2.34 or later)
	server/dist/pack "$(TARGET_DIRECTORY)/release/meridian" "$(DIST)"

.PHONY: install-test
install-test: .setup ## installs the last commit as the README says, and tries the packages
	tests/install $(PARTS)

dev: .setup ## starts three unoptimized nodes on this machine until Ctrl-C
	$(QUICK_BUILD)
	$(TARGET_DIRECTORY)/debug/meridian dev --faults

.PHONY: screenshot
screenshot: TEST_BROWSER = chromium
screenshot: build .node-tools ## takes the picture of the dashboard for the manual, in a minute
	@directory=$$(mktemp -d); \
	exec 3< <(XDG_DATA_HOME="$$directory" exec "$(TARGET_DIRECTORY)/release/meridian" dev --faults \
		--http-base 21480 --data-dir "$$directory/dev"); \
	trap 'kill $$!; cat <&3 >/dev/null; rm -r "$$directory"' EXIT; \
	grep -qx ready <&3; \
	node tests/cluster/dashboard/screenshot.mjs "$$(command -v chromium chromium-browser google-chrome | sed -n 1p)" \
		"$$directory" http://127.0.0.1:21480/ docs/dashboard.png

sim: .setup ## simulates clusters: 60 seeds, or SIM_SEEDS=first..end
	cargo run --release --quiet -p meridian-tests --bin meridian-sim -- run --seeds $(SIM_SEEDS)

.PHONY: expiry-test
expiry-test: build ## lets COUNTERS counters expire on three nodes, and counts the rows that are left
	cargo run --release --quiet --package meridian-server --example expired_counters -- $(COUNTERS)

chaos: .setup ## breaks a cluster in three regions for a minute, and checks that nothing is lost
	@echo "Building Meridian and the benchmark. The first build takes 9 to 26 minutes on two cores."
	cargo build --release --package meridian --bin meridian
	cargo build --release --package meridian-chaos
	$(TARGET_DIRECTORY)/release/meridian-chaos run --out "$(TARGET_DIRECTORY)/chaos" $(if $(wildcard $(ETCD)),--etcd "$(ETCD)") $(ARGS)

.PHONY: drill
drill: build ## restarts every node and replaces every disk under load, in 2 minutes; nothing may be lost or fail
	cargo run --release --quiet --package meridian-chaos -- drill --out "$(TARGET_DIRECTORY)/drill" $(ARGS)

.PHONY: shop
shop: build ## checks and measures jobs, a lock, stock and a document in three regions, in 2 minutes
	cargo run --release --quiet --package meridian-chaos -- shop $(ARGS)

.PHONY: soak
soak: build ## runs three regions for an hour; memory, open files, disk and latency must stay level
	cargo run --release --quiet --package meridian-chaos -- soak $(ARGS)

fuzz: .setup ## fuzzes all decoders with RUNS inputs each, or one with TARGET=name
	@echo "Building the fuzzer. The first build takes about 9 minutes on two cores."
	env CARGO_TARGET_DIR="$(FUZZ_DIRECTORY)" RUSTFLAGS="$(FUZZ_FLAGS)" \
		cargo build --release --quiet --package meridian-fuzz --features libfuzzer --target $(FUZZ_HOST)
	$(FUZZ_DIRECTORY)/$(FUZZ_HOST)/release/decoders --runs $(RUNS) --directory "$(FUZZ_DIRECTORY)" \
		--seconds $(FUZZ_SECONDS) $(if $(TARGET),--target $(TARGET)) $(if $(INPUT),--input $(INPUT))

bench: build ## measures one node, and writes the figures to RESULT=file
	@mkdir -p "$(dir $(RESULT))"
	cargo build --release --quiet --package meridian --features ceiling --bin meridian-ceiling
	cargo run --release --quiet --package meridian-bench -- ceilings \
		--bin $(TARGET_DIRECTORY)/release/meridian \
		--label "$$(git describe --always --dirty 2>/dev/null || echo unknown)" --json "$(RESULT)"
	@echo "All figures: $(RESULT)"

.PHONY: transfer
transfer: build ## measures import, export, backup and restore with KEYS keys; a million take 2 minutes
	cargo run --release --quiet --package meridian-bench -- transfer \
		--bin $(TARGET_DIRECTORY)/release/meridian --keys $(KEYS)

.PHONY: chain
chain: build ## compares increments with full backups, and restores a chain of 1,440; takes half an hour
	cargo run --release --quiet --package meridian-bench -- chain \
		--bin $(TARGET_DIRECTORY)/release/meridian --keys $(KEYS)

# The tests of these targets are built as in `make check`.
SUITE = cp -f "$(TARGET_DIRECTORY)/release/meridian" "$(TARGET_DIRECTORY)/meridian-tested"; \
	export MERIDIAN_BIN="$(abspath $(TARGET_DIRECTORY))/meridian-tested"; \
	cargo test --release --workspace --features meridian/ceiling --config tests/profile.toml --test

.PHONY: backup-test
backup-test: export BACKUP_KEYS = $(KEYS)
backup-test: build ## backs KEYS keys up from five nodes under load, and restores them into one and three
	$(SUITE) cluster -- --nocapture backup::

# WEED=file names a ready binary of SeaweedFS, and AGE=file one of age, with age-keygen beside it.
SEAWEED_DIRECTORY = $(abspath $(TARGET_DIRECTORY))/seaweedfs
WEED ?= $(SEAWEED_DIRECTORY)/bin/weed
AGE_DIRECTORY = $(abspath $(TARGET_DIRECTORY))/age
AGE ?= $(AGE_DIRECTORY)/bin/age
.PHONY: s3-test
s3-test: export WEED := $(WEED)
s3-test: export AGE := $(AGE)
s3-test: $(WEED) $(AGE) build ## backs up to SeaweedFS on this machine, and restores from it
	$(SUITE) s3

$(SEAWEED_DIRECTORY)/bin/weed:
	@command -v micromamba >/dev/null || { echo "The test needs SeaweedFS: install micromamba, or name its binary with WEED=file" >&2; exit 1; }
	micromamba create --yes --quiet --prefix "$(SEAWEED_DIRECTORY)" --channel conda-forge seaweedfs=4.18

$(AGE_DIRECTORY)/bin/age:
	@command -v micromamba >/dev/null || { echo "The test needs age: install micromamba, or name its binary with AGE=file" >&2; exit 1; }
	micromamba create --yes --quiet --prefix "$(AGE_DIRECTORY)" --override-channels --channel conda-forge age=1.3

.PHONY: lag
lag: build ## measures replication over lossy and narrow links in 5 minutes
	cargo run --release --quiet --package meridian-chaos -- lag $(ARGS)

.PHONY: regions
regions: build ## measures the bytes and the delay between three regions of three nodes, in 3 minutes
	cargo run --release --quiet --package meridian-chaos -- regions $(ARGS)

.PHONY: fill
fill: build ## measures how fast a node catches up, joins and gets shards, in 3 minutes
	cargo run --release --quiet --package meridian-chaos -- fill $(ARGS)

.PHONY: failover
failover: build ## kills, cuts off and pauses the leader of strong keys, 100 times each, in 3 minutes
	cargo run --release --quiet --package meridian-chaos -- failover $(ARGS)

# REDIS=file and ETCD=file name ready binaries. Debian's packages are only unpacked: installing them
# would start servers. Without apt-get, the peers in the search path are measured.
PEERS_DIRECTORY = $(abspath $(TARGET_DIRECTORY))/peers
APT_GET = $(shell command -v apt-get)
REDIS ?= $(if $(APT_GET),$(PEERS_DIRECTORY)/usr/bin/redis-server)
ETCD ?= $(if $(APT_GET),$(PEERS_DIRECTORY)/usr/bin/etcd)
# The tests check the Redis port with these two. HAPROXY=file and EXPORTER=file name ready binaries.
HAPROXY ?= $(if $(APT_GET),$(PEERS_DIRECTORY)/usr/sbin/haproxy)
EXPORTER ?= $(if $(APT_GET),$(PEERS_DIRECTORY)/usr/bin/prometheus-redis-exporter)
# VALKEY=file and KVROCKS=file name the others. Otherwise they come from conda-forge, or are left out
# if there is no micromamba.
MICROMAMBA = $(shell command -v micromamba)
VALKEY ?= $(if $(MICROMAMBA),$(PEERS_DIRECTORY)/valkey/bin/valkey-server)
KVROCKS ?= $(if $(MICROMAMBA),$(PEERS_DIRECTORY)/kvrocks/bin/kvrocks)
RUN_PEERS = mkdir -p "$(dir $(RESULT))"; \
	cargo build --release --quiet --package meridian-bench; \
	$(TARGET_DIRECTORY)/release/meridian-bench peers --bin $(TARGET_DIRECTORY)/release/meridian \
	$(if $(REDIS),--redis "$(REDIS)") \
	--label "$$(git describe --always --dirty 2>/dev/null || echo unknown)" --json "$(RESULT)"
.PHONY: peers
peers: RESULT = $(TARGET_DIRECTORY)/bench/peers.json
peers: $(REDIS) $(ETCD) build ## compares Meridian with Redis and etcd, and writes the figures to RESULT=file
	cargo build --release --quiet --package meridian --features ceiling --bin meridian-ceiling
	$(RUN_PEERS) $(if $(ETCD),--etcd "$(ETCD)") $(ARGS)
	@echo "All figures: $(RESULT)"

.PHONY: stalls
stalls: build ## measures slow reads, and writes beside large work, in 20 minutes; ARGS="--old FILE" compares a binary
	cargo run --release --quiet --package meridian-bench -- stalls --bin $(TARGET_DIRECTORY)/release/meridian $(ARGS)

check: $(REDIS) $(HAPROXY) $(EXPORTER)
check: export HAPROXY := $(HAPROXY)
check: export EXPORTER := $(EXPORTER)
check: export REDIS := $(REDIS)

# Meridian follows Redis 7.2. Without micromamba, the test takes Debian's 7.0 and leaves out what differs.
REDIS_FOLLOWED ?= $(if $(MICROMAMBA),$(PEERS_DIRECTORY)/redis/bin/redis-server,$(REDIS))
.PHONY: redis-test
redis-test: export REDIS := $(REDIS_FOLLOWED)
redis-test: export REDIS_COMMANDS = $(or $(COMMANDS),1000000)
redis-test: export REDIS_SEED = $(or $(SEED),1)
redis-test: $(REDIS_FOLLOWED) build ## compares the replies to a million random commands with Redis; takes COMMANDS and SEED
	$(SUITE) redis -- --nocapture like_redis

.PHONY: redis-bench
redis-bench: RESULT = $(TARGET_DIRECTORY)/bench/redis.json
redis-bench: $(REDIS) $(VALKEY) $(KVROCKS) build ## compares the Redis port with Redis, Valkey and Kvrocks, and writes RESULT=file
	$(RUN_PEERS) --parts redis-port,redis-region,redis-types $(if $(VALKEY),--valkey "$(VALKEY)") $(if $(KVROCKS),--kvrocks "$(KVROCKS)") $(ARGS)
	@echo "All figures: $(RESULT)"

$(PEERS_DIRECTORY)/redis/bin/redis-server:
	micromamba create --yes --quiet --prefix "$(PEERS_DIRECTORY)/redis" --channel conda-forge redis-server=7.2

$(PEERS_DIRECTORY)/valkey/bin/valkey-server:
	micromamba create --yes --quiet --prefix "$(PEERS_DIRECTORY)/valkey" --channel conda-forge valkey-server=9.1

$(PEERS_DIRECTORY)/kvrocks/bin/kvrocks:
	micromamba create --yes --quiet --prefix "$(PEERS_DIRECTORY)/kvrocks" --channel conda-forge kvrocks=2.14

# The libraries are those that apt-get would install too.
$(PEERS_DIRECTORY)/usr/bin/redis-server: PACKAGES = redis-server redis-tools
$(PEERS_DIRECTORY)/usr/bin/etcd: PACKAGES = etcd-server
$(PEERS_DIRECTORY)/usr/sbin/haproxy: PACKAGES = haproxy
$(PEERS_DIRECTORY)/usr/bin/prometheus-redis-exporter: PACKAGES = prometheus-redis-exporter
$(addprefix $(PEERS_DIRECTORY)/usr/,bin/redis-server bin/etcd sbin/haproxy bin/prometheus-redis-exporter):
	@mkdir -p "$@.packages"; cd "$@.packages"; sudo=(); ((EUID == 0)) || sudo=(sudo); \
	libraries() { apt-get install --simulate --no-install-recommends $(PACKAGES) | awk '/^Inst lib/ { print $$2 }'; }; \
	apt-get download $(PACKAGES) $$(libraries 2>/dev/null) &>/dev/null || \
		{ "$${sudo[@]}" apt-get update --quiet >/dev/null; apt-get download $(PACKAGES) $$(libraries); }; \
	for package in *.deb; do dpkg -x "$$package" "$(PEERS_DIRECTORY)"; done; rm -r "$@.packages"

include tests/redis-clients/clients.mk
include tests/packages/packages.mk
include tests/kubernetes/kubernetes.mk

TABLE_FAULTS = cut-off,alone,node-cut-off,killed,hangs,disk-lost,loss,slow,narrow,expiry,join,removal
.PHONY: table
table: $(ETCD) build ## measures each level and etcd under faults in 6 minutes, for docs/benchmarks.md
	cargo build --release --quiet --package meridian-chaos
	$(TARGET_DIRECTORY)/release/meridian-chaos run --out "$(TARGET_DIRECTORY)/table" --etcd "$(ETCD)" \
		--profile nine --seed 7 --seconds 22 --faults $(TABLE_FAULTS)
	$(TARGET_DIRECTORY)/release/meridian-chaos publish "$(TARGET_DIRECTORY)/table/results.json"

# The tests start nginx. Its package is only unpacked: installing it would start a public server.
NGINX_DIRECTORY = $(abspath $(TARGET_DIRECTORY))/nginx
NGINX_PATH = $(PATH):/usr/sbin:$(NGINX_DIRECTORY)/usr/sbin
.PHONY: .nginx
.nginx: .setup
	@PATH="$(NGINX_PATH)" command -v nginx >/dev/null || { \
		command -v apt-get >/dev/null || { echo "The tests need nginx: install it and try again" >&2; exit 1; }; \
		mkdir -p "$(NGINX_DIRECTORY)"; cd "$(NGINX_DIRECTORY)"; sudo=(); ((EUID == 0)) || sudo=(sudo); \
		apt-get download nginx &>/dev/null || { "$${sudo[@]}" apt-get update --quiet >/dev/null; apt-get download nginx; }; \
		dpkg -x nginx_*.deb .; rm nginx_*.deb; \
	}

# Checks what a build needs, and installs what is missing where that is possible. RocksDB needs a C++
# compiler, and its Rust bindings need libclang. `make check` opens a page in a browser, and calls
# a node with other HTTPS clients.
.PHONY: .setup
.setup:
	@command -v cargo >/dev/null || { echo "Meridian needs Rust: see https://rustup.rs" >&2; exit 1; }
	@missing=(); \
	command -v c++ >/dev/null || missing+=(g++); \
	[[ -n "$${LIBCLANG_PATH:-}" || "$$(uname)" != Linux ]] || \
		compgen -G '/usr/lib/llvm-*/lib/libclang.so*' >/dev/null || compgen -G '/usr/lib*/libclang.so*' >/dev/null || \
		missing+=(libclang-dev); \
	[[ -z "$(TEST_BROWSER)" ]] || command -v chromium chromium-browser google-chrome >/dev/null || missing+=($(TEST_BROWSER)); \
	for program in $(TEST_PROGRAMS); do command -v $$program >/dev/null || missing+=($$program); done; \
	for package in $(TEST_PACKAGES); do ! command -v dpkg >/dev/null || dpkg -s $$package &>/dev/null || missing+=($$package); done; \
	if (($${#missing[@]})); then \
		command -v apt-get >/dev/null || { echo "Meridian needs $${missing[*]}: install them and try again" >&2; exit 1; }; \
		sudo=(); ((EUID == 0)) || sudo=(sudo); \
		echo "Installing $${missing[*]} with apt-get, for the build and the tests."; \
		install=("$${sudo[@]}" apt-get install --yes --quiet --no-install-recommends "$${missing[@]}"); \
		"$${install[@]}" >/dev/null 2>&1 || { "$${sudo[@]}" apt-get update --quiet >/dev/null; "$${install[@]}" >/dev/null; }; \
	fi

.PHONY: .linters
.linters: .setup
	@for part in fmt clippy; do \
		cargo $$part --version >/dev/null 2>&1 || { \
			echo "Installing the Rust components rustfmt and clippy: the lints need them."; \
			rustup component add rustfmt clippy; \
		}; \
	done

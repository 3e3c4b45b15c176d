# The checks against the previous release.

# The release from which `make upgrade-test` upgrades. PREVIOUS_BIN=file names a ready binary of it.
PREVIOUS = 3b63dc9
PREVIOUS_DIRECTORY = $(TARGET_DIRECTORY)/release-$(PREVIOUS)
PREVIOUS_BIN ?= $(PREVIOUS_DIRECTORY)/target/release/meridian

.PHONY: upgrade-test
upgrade-test: .setup $(PREVIOUS_BIN) ## upgrades a cluster of the previous release under load
	MERIDIAN_PREVIOUS_BIN="$(abspath $(PREVIOUS_BIN))" \
		cargo test --release --package meridian-suites --test upgrade -- --nocapture --test-threads 1

# With today's build script of RocksDB, the compiled library comes from the cache.
$(PREVIOUS_DIRECTORY)/target/release/meridian: | .setup
	@git cat-file -e $(PREVIOUS) || { echo "The history lacks $(PREVIOUS): run git fetch --unshallow, or set PREVIOUS_BIN" >&2; exit 1; }
	mkdir -p "$(PREVIOUS_DIRECTORY)"
	git archive $(PREVIOUS) | tar -x -C "$(PREVIOUS_DIRECTORY)"
	cp server/rocksdb/build.rs "$(PREVIOUS_DIRECTORY)/server/rocksdb/"
	cd "$(PREVIOUS_DIRECTORY)" && cargo build --release --locked --target-dir target --package meridian --bin meridian

# `make redis-clients`. The libraries are installed below $(CLIENTS), as tests/tools.mk does it.

# Topologies of tests/redis-clients/run.py, like `redis one-region`. Without it, all.
TOPOLOGIES ?=
CLIENTS = $(TOOLS)/redis-clients
# MERIDIAN_BIN=file names a ready binary.
CLIENTS_BIN = $(abspath $(or $(MERIDIAN_BIN),$(TARGET_DIRECTORY)/release/meridian))

.PHONY: redis-clients .redis-libraries
redis-clients: $(REDIS) .redis-libraries $(if $(MERIDIAN_BIN),,build) ## runs libraries for Redis from PyPI and npm on two nodes
	LD_LIBRARY_PATH="$$(echo "$(PEERS_DIRECTORY)"/usr/lib/*-linux-*)$${LD_LIBRARY_PATH:+:$$LD_LIBRARY_PATH}" \
		"$(CLIENTS)/python/bin/python" tests/redis-clients/run.py "$(CLIENTS_BIN)" \
		"$(or $(abspath $(REDIS)),redis-server)" "$(CLIENTS)/node" $(TOPOLOGIES)

.redis-libraries:
	@cd tests/redis-clients; cat requirements.txt package.json package-lock.json | cmp -s - "$(CLIENTS)/installed" || { \
		echo "Installing the libraries of tests/redis-clients in $(CLIENTS)."; \
		python3 -c 'import ensurepip' 2>/dev/null || { $(APT_INSTALL) python3-venv; }; \
		command -v npm >/dev/null || { $(APT_INSTALL) npm; }; \
		node -e 'process.exit(parseInt(process.versions.node) >= 20 ? 0 : 1)' || { echo "The libraries need Node 20 or later" >&2; exit 1; }; \
		mkdir -p "$(CLIENTS)/node"; rm -f "$(CLIENTS)/installed"; \
		python3 -m venv --clear "$(CLIENTS)/python"; \
		"$(CLIENTS)/python/bin/pip" install --quiet --no-compile --disable-pip-version-check --requirement requirements.txt; \
		cp package.json package-lock.json "$(CLIENTS)/node/"; \
		(cd "$(CLIENTS)/node"; npm ci --ignore-scripts --no-audit --no-fund --no-update-notifier --loglevel error); \
		cat requirements.txt package.json package-lock.json >"$(CLIENTS)/installed"; \
	}

# `make redis-clients`. The libraries are installed below $(CLIENTS), as tests/tools.mk does it.

# Topologies of tests/redis-clients/main.rs, like `real_redis one_region`. Without it, all.
TOPOLOGIES ?=
CLIENTS = $(TOOLS)/redis-clients

# Node looks for packages beside the file that imports them.
.PHONY: redis-clients .redis-libraries
redis-clients: export CLIENTS := $(CLIENTS)
redis-clients: export REDIS := $(REDIS)
redis-clients: $(REDIS) .redis-libraries build ## runs libraries for Redis from PyPI and npm on two nodes
	cp tests/redis-clients/workloads.mjs "$(CLIENTS)/node/"
	$(SUITE) redis_clients -- --nocapture --test-threads 1 $(TOPOLOGIES)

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

# `make redis-clients`. The libraries are installed below $(CLIENTS), as tests/tools.mk does it.

# Tests of tests/redis-clients/main.rs, like `real_redis one_region applications`. Without it, all.
TOPOLOGIES ?=
CLIENTS = $(TOOLS)/redis-clients
CLIENT_LISTS = requirements.txt requirements-arq.txt package.json package-lock.json
# The release of Debian pins these. They are installed in the system, and start no server.
CLIENT_PACKAGES = ruby-sidekiq php-cli php-redis php-symfony-cache php-symfony-lock \
	php-symfony-redis-messenger php-illuminate-queue php-illuminate-redis
# Traefik comes from conda-forge. TRAEFIK=file names a ready binary.
TRAEFIK_VERSION = 3.7.1
TRAEFIK_DIRECTORY = $(TOOLS)/traefik-$(TRAEFIK_VERSION)
TRAEFIK ?= $(TRAEFIK_DIRECTORY)/bin/traefik

# Node looks for packages beside the file that imports them.
.PHONY: redis-clients queue-jobs .redis-libraries
redis-clients queue-jobs: export CLIENTS := $(CLIENTS)
redis-clients: export REDIS := $(REDIS)
redis-clients: export TRAEFIK := $(TRAEFIK)
redis-clients: $(REDIS) $(TRAEFIK) .redis-libraries build ## runs Traefik, and libraries for Redis from PyPI, npm and Debian, on clusters
	cp tests/redis-clients/*.mjs tests/redis-clients/queues/bull.mjs "$(CLIENTS)/node/"
	$(SUITE) redis_clients -- --nocapture --test-threads 1 --skip jobs:: --skip outages:: $(TOPOLOGIES)

queue-jobs: .redis-libraries build ## runs JOBS=10000 tasks of Celery, RQ and BullMQ in three regions, and a lock, while homes fail
	cp tests/redis-clients/queues/bull.mjs "$(CLIENTS)/node/"
	$(SUITE) redis_clients -- --nocapture --test-threads 1 jobs:: outages::

$(TRAEFIK_DIRECTORY)/bin/traefik:
	@command -v micromamba >/dev/null || { echo "The test needs Traefik: install micromamba, or name its binary with TRAEFIK=file" >&2; exit 1; }
	micromamba create --yes --quiet --override-channels --channel conda-forge --prefix "$(TRAEFIK_DIRECTORY)" traefik=$(TRAEFIK_VERSION)

# pip compiles the modules, because the tests start many workers.
.redis-libraries: .node
	@[[ $$(dpkg-query --show --showformat '$${db:Status-Status}\n' $(CLIENT_PACKAGES) 2>&1 | sort -u) == installed ]] || { \
		echo "Installing Debian's $(CLIENT_PACKAGES)."; \
		$(APT_INSTALL) $(CLIENT_PACKAGES); \
	}
	@cd tests/redis-clients; cat $(CLIENT_LISTS) | cmp -s - "$(CLIENTS)/installed" || { \
		echo "Installing the libraries of tests/redis-clients in $(CLIENTS)."; \
		python3 -c 'import ensurepip' 2>/dev/null || { $(APT_INSTALL) python3-venv; }; \
		mkdir -p "$(CLIENTS)/node"; rm -f "$(CLIENTS)/installed"; \
		venv() { python3 -m venv --clear "$$1"; "$$1/bin/pip" install --quiet --disable-pip-version-check --requirement "$$2"; }; \
		venv "$(CLIENTS)/python" requirements.txt; \
		venv "$(CLIENTS)/arq" requirements-arq.txt; \
		cp package.json package-lock.json "$(CLIENTS)/node/"; \
		(cd "$(CLIENTS)/node"; npm ci --ignore-scripts --no-audit --no-fund --no-update-notifier --loglevel error); \
		cat $(CLIENT_LISTS) >"$(CLIENTS)/installed"; \
	}

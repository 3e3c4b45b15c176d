# The tools that the tests need, pinned and installed below $(TOOLS). `make tools` installs them.
#
#   $(TOOLS)/python/bin                a virtual environment with tests/requirements.txt
#   $(TOOLS)/node/node_modules         the packages of tests/package.json and its lock file
#   $(TOOLS)/packages/bin              the tools that build the wheel: see tests/packages/packages.mk
#   $(TOOLS)/prometheus/usr/bin        Debian's promtool, unless there is one in the PATH
#
# tests/run and the tests find the directory in the variable MERIDIAN_TOOLS.

TOOLS = $(abspath $(TARGET_DIRECTORY))/tools
export MERIDIAN_TOOLS = $(TOOLS)

# Runs apt-get with these arguments, and once more with fresh package lists if that fails.
APT = apt() { \
	command -v apt-get >/dev/null || { echo "The tests need $${*: -1}: install it and try again" >&2; exit 1; }; \
	sudo=(); ((EUID == 0)) || sudo=(sudo); as=("$${sudo[@]}"); [[ $$1 != download ]] || as=(); \
	"$${as[@]}" apt-get "$$@" &>/dev/null || { "$${sudo[@]}" apt-get update --quiet >/dev/null; "$${as[@]}" apt-get "$$@" >/dev/null; }; \
	}; apt
APT_INSTALL = $(APT) install --yes --quiet --no-install-recommends

.PHONY: tools .python-tools .node .node-tools .promtool
tools: .python-tools .node-tools .package-tools .promtool ## installs the linters and other tools of the tests

# Each directory keeps a copy of the list that it was installed from. Contents are compared, not
# times, because every file of a fresh clone is new.
.python-tools:
	@cmp -s tests/requirements.txt "$(TOOLS)/python/requirements.txt" || { \
		echo "Installing tests/requirements.txt in $(TOOLS)/python."; \
		python3 -c 'import ensurepip' 2>/dev/null || { $(APT_INSTALL) python3-venv; }; \
		python3 -m venv --clear "$(TOOLS)/python"; \
		"$(TOOLS)/python/bin/pip" install --quiet --no-compile --disable-pip-version-check --requirement tests/requirements.txt; \
		cp tests/requirements.txt "$(TOOLS)/python/"; \
	}

# Debian's Node.js is too old, so it is not installed like the other programs.
.node:
	@node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)' 2>/dev/null || \
		{ echo "The tests need Node.js 26 or later, with npm: see https://nodejs.org" >&2; exit 1; }

.node-tools: .node
	@cat tests/package.json tests/package-lock.json | cmp -s - "$(TOOLS)/node/installed" || { \
		echo "Installing tests/package.json in $(TOOLS)/node."; \
		mkdir -p "$(TOOLS)/node"; rm -f "$(TOOLS)/node/installed"; \
		cp tests/package.json tests/package-lock.json "$(TOOLS)/node/"; \
		(cd "$(TOOLS)/node"; npm ci --ignore-scripts --no-audit --no-fund --no-update-notifier --loglevel error); \
		cat tests/package.json tests/package-lock.json >"$(TOOLS)/node/installed"; \
	}

# The package is only unpacked: installing it would start a server.
.promtool:
	@PATH="$$PATH:$(TOOLS)/prometheus/usr/bin" command -v promtool >/dev/null || { \
		echo "Unpacking Debian's prometheus in $(TOOLS)/prometheus."; \
		mkdir -p "$(TOOLS)/prometheus"; cd "$(TOOLS)/prometheus"; \
		$(APT) download prometheus; dpkg -x prometheus_*.deb .; rm prometheus_*.deb; \
	}

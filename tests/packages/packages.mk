# `make packages-test` and `make clients-test`. The tools that build the wheel are installed below
# $(PACKAGE_TOOLS), as tests/tools.mk does it.

# `python` or `javascript` lets `make packages-test` test only that package.
LANGUAGES ?= python javascript
PACKAGE_TOOLS = $(TOOLS)/packages
# The directory in which the built packages are installed for the tests.
export BUILT_PACKAGES = $(abspath $(TARGET_DIRECTORY))/packages

.PHONY: packages-test clients-test .packages .package-tools
packages-test: build .python-tools .packages ## builds the packages for Python and JavaScript, and tests them against nodes
	MERIDIAN_BIN="$${MERIDIAN_BIN:-$(abspath $(TARGET_DIRECTORY))/release/meridian}" tests/packages/run test $(LANGUAGES)

clients-test: export MERIDIAN_FULL_SIZE = 1
clients-test: build .packages ## sends 72,000 pushes, appends and sales from all clients while nodes fail, and updates 1,000 carts in three regions
	$(SUITE) clients -- --nocapture --test-threads=1 load:: carts::

packages-test clients-test upgrade-test: TEST_PROGRAMS = python3
.packages: .setup .node-tools .package-tools
	tests/packages/run install python javascript

.package-tools:
	@cmp -s tests/packages/requirements.txt "$(PACKAGE_TOOLS)/requirements.txt" || { \
		echo "Installing tests/packages/requirements.txt in $(PACKAGE_TOOLS)."; \
		python3 -c 'import ensurepip' 2>/dev/null || { $(APT_INSTALL) python3-venv; }; \
		python3 -m venv --clear "$(PACKAGE_TOOLS)"; \
		"$(PACKAGE_TOOLS)/bin/pip" install --quiet --no-compile --disable-pip-version-check --requirement tests/packages/requirements.txt; \
		cp tests/packages/requirements.txt "$(PACKAGE_TOOLS)/"; \
	}

# `make packages-test`. The tools that build the wheel are installed below $(PACKAGE_TOOLS), as
# tests/tools.mk does it.

# `python` or `javascript` tests only that package.
LANGUAGES ?= python javascript
PACKAGE_TOOLS = $(TOOLS)/packages

.PHONY: packages-test .package-tools
packages-test: TEST_PROGRAMS = node python3
packages-test: build .python-tools .node-tools .package-tools ## builds the packages for Python and JavaScript, and tests them against nodes
	MERIDIAN_BIN="$${MERIDIAN_BIN:-$(abspath $(TARGET_DIRECTORY))/release/meridian}" tests/packages/run $(LANGUAGES)

.package-tools:
	@cmp -s tests/packages/requirements.txt "$(PACKAGE_TOOLS)/requirements.txt" || { \
		echo "Installing tests/packages/requirements.txt in $(PACKAGE_TOOLS)."; \
		python3 -c 'import ensurepip' 2>/dev/null || { $(APT_INSTALL) python3-venv; }; \
		python3 -m venv --clear "$(PACKAGE_TOOLS)"; \
		"$(PACKAGE_TOOLS)/bin/pip" install --quiet --no-compile --disable-pip-version-check --requirement tests/packages/requirements.txt; \
		cp tests/packages/requirements.txt "$(PACKAGE_TOOLS)/"; \
	}

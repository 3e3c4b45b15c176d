# `make manifest` and `make kubernetes-test`. Their programs come from conda-forge, and are installed
# below $(TOOLS). Each directory is named by its version, so a change here installs anew.

HELM_VERSION = 4.2.0
KUBERNETES_VERSION = 1.34.3
KUBERNETES_ETCD_VERSION = 3.4.16
HELM_PROGRAMS = $(TOOLS)/helm-$(HELM_VERSION)
KUBERNETES_PROGRAMS = $(TOOLS)/kubernetes-$(KUBERNETES_VERSION)-etcd-$(KUBERNETES_ETCD_VERSION)

MANIFEST = server/dist/kubernetes.yaml
RENDER_MANIFEST = { \
	echo '\# Three Meridian nodes. They need the secret `meridian-tls` and an image: see docs/kubernetes.md.'; \
	echo '\# `make manifest` generates this file from server/dist/helm, which also has regions and the Redis'; \
	echo '\# port. After you have applied a change, run: server/dist/helm/update meridian'; \
	KUBECONFIG=/dev/null "$(HELM_PROGRAMS)/bin/helm" template meridian server/dist/helm; \
	}

.PHONY: manifest manifest-check kubernetes-test
manifest: $(HELM_PROGRAMS)/bin/helm ## writes server/dist/kubernetes.yaml anew from the Helm chart
	@manifest=$$($(RENDER_MANIFEST)); echo "$$manifest" >$(MANIFEST)

manifest-check: $(HELM_PROGRAMS)/bin/helm
	@manifest=$$($(RENDER_MANIFEST)); diff --unified $(MANIFEST) - <<<"$$manifest" || \
		{ echo "$(MANIFEST) differs from the chart: change the chart, and run make manifest" >&2; exit 1; }

kubernetes-test: manifest-check $(KUBERNETES_PROGRAMS)/bin/kube-apiserver build ## installs and updates the chart with a real API server and controller; takes ONLY=text
	PATH="$(HELM_PROGRAMS)/bin:$(KUBERNETES_PROGRAMS)/bin:$$PATH" \
		MERIDIAN_BIN="$(abspath $(or $(MERIDIAN_BIN),$(TARGET_DIRECTORY)/release/meridian))" \
		python3 -B tests/kubernetes/chart.py --verbose $(if $(ONLY),-k "$(ONLY)")

CONDA_CREATE = command -v micromamba >/dev/null || { echo "Helm and Kubernetes come from conda-forge: install micromamba" >&2; exit 1; }; \
	micromamba create --yes --quiet --override-channels --channel conda-forge --prefix

$(HELM_PROGRAMS)/bin/helm:
	@$(CONDA_CREATE) "$(HELM_PROGRAMS)" kubernetes-helm=$(HELM_VERSION)

$(KUBERNETES_PROGRAMS)/bin/kube-apiserver:
	@$(CONDA_CREATE) "$(KUBERNETES_PROGRAMS)" kubernetes-server=$(KUBERNETES_VERSION) \
		kubernetes-client=$(KUBERNETES_VERSION) etcd=$(KUBERNETES_ETCD_VERSION)

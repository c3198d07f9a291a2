# `make web` builds the web app into build/web, where quipud finds it.

# Directories are included, so that deleting a file causes a rebuild.
WEB_SOURCES := $(shell find $(filter-out %/node_modules %/wasm %/bridge,$(wildcard client/web/*)))

.PHONY: web web-dev web-modules install-web
web-modules: build/web-types.ts
web-modules: client/web/node_modules/.package-lock.json tests/web/node_modules/.package-lock.json

build/web-types.ts: tools/dev/generate/json_types.py client/timeline/model/kinds.tbl \
		$(wildcard client/api/*.tbl client/web/bridge/*) | build/.setup
	@echo "  GEN     $@"
	$(Q)$(PYTHON) $< >$@

# The second make sees whether the engine has changed.
web: web-engine build/web-types.ts client/web/node_modules/.package-lock.json
	$(Q)$(MAKE) -s --no-print-directory build/web/index.html

web-dev: web-engine build/web-types.ts client/web/node_modules/.package-lock.json
	$(Q)cd client/web && exec node_modules/.bin/vite $(ARGS)

# The build replaces the directory at once, because a running quipud may be reading it.
build/web/index.html: $(WEB_SOURCES) $(WASM)/quipu.wasm
	@echo "  VITE    $(@D)"
	$(Q)cd client/web && node_modules/.bin/vite build --logLevel warn --outDir ../../$(@D).new
	$(Q)node client/web/compress.js $(@D).new
	$(Q)rm -rf $(@D) && mv $(@D).new $(@D)

%/node_modules/.package-lock.json: %/package-lock.json | build/.setup-web
	@echo "  NPM     $*"
	$(Q)cd $* && npm ci --ignore-scripts --no-audit --no-fund --loglevel=error >/dev/null
	@touch $@

build/.setup-web: tools/dev/packages | build/.setup
	$(Q)tools/dev/setup web
	@touch $@

install-web: web
	$(Q)rm -rf $(INSTALL_ROOT)/share/quipu/web
	$(Q)cd build && find web -type f -exec install -D -m 644 {} \
		$(abspath $(INSTALL_ROOT))/share/quipu/{} \;

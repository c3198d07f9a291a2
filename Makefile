# Building and running:
#   make                install dependencies and build everything into build/release
#   make toolchain      install GCC and Node.js into DIR/bin, if the system's are too old
#   make web            build only the web app, into build/web
#   make run            start a single node on 127.0.0.1:8080, with two users and an auditor
#   make web-dev        serve the web app in front of that node, and reload it on save
#   make cluster        start three nodes with mutual TLS (make cluster-stop stops them)
#   make install        install programs, web app, libquipu and man pages (PREFIX, LIBDIR, DESTDIR)
#   make deb            build the Debian packages into build/deploy
#   make image          build the OCI image localhost/quipu (BASE=IMAGE; without it, needs root)
#   make publish        push the image and create a GitHub release (tools/deploy/publish)
#   make rollout        upgrade a Helm release, with rollback on failure (tools/deploy/rollout)
#
# Testing:
#   make check          fast: static checks, unit tests, simulator, one end-to-end test
#   make test           everything that CI runs: the next six suites and a browser test
#   make unit           unit tests (ONLY=journal selects by name)
#   make sim            deterministic simulator (SEEDS=300, or SEED=17 for one trace)
#   make system-sim     the same with real clients and gateways (SEEDS=300, SEED=17)
#   make hostile-sim    the same with a hostile server in every seed
#   make scenario       end-to-end tests with real processes (ONLY=leader)
#   make fuzz-smoke     replay the fuzz corpora under ASan and UBSan
#
# Longer tests:
#   make verify         the longer checks, once each; resumable (ONLY='tidy asan')
#   make test-scale     resharding and large clusters, with real processes (ONLY=split)
#   make test-web       the web app in Chromium, Firefox and WebKitGTK (ONLY=core)
#   make test-web-soak  browsers and terminals chat while nodes fail (MESSAGES=2000)
#   make fuzz           run each fuzz target (FUZZ_SECONDS=120, ONLY=frame)
#   make fuzz-api       send boundary values to a sanitized cluster (MINUTES=30, SEED=n)
#   make sanitize       unit and scenario under ASan with UBSan, and TSan; simulators under ASan
#   make torture        inject faults into real nodes; needs root (MINUTES=30, SEED=n)
#   make gray-failures  measure what slow nodes and partial partitions cost clients; needs root
#   make client-crash   kill clients at random points, and fill their disks (KILLS=500, SEED=n)
#   make forgeries      check that quipu-audit refuses forged sources (FORGERIES=10000, SEED=n)
#   make upgrade        rolling upgrade from an older build (FROM=COMMIT)
#   make model          check the model of the group rules with Spin
#   make mutants        check that the tests detect each bug in tests/mutants
#   make interop        test against third-party clients and servers
#   make test-deploy    package, image, Helm chart and monitoring; needs root (ONLY=package)
#   make test-kube      the Helm chart on three kubelets, under restarts and failures; needs root
#   make fresh          check `make run` and `make test` on a minimal Debian; needs root
#   make wasm           compile the client library to WebAssembly and test it under Node
#   make bench          benchmarks (ARGS=publish, or ARGS=--help for the list)
#   make corpus         send generated messages, or those of CORPUS=FILE, through a cluster
#
# Maintenance:
#   make fmt            format the C and TypeScript sources
#   make tidy           all static checks, including clang-tidy and cppcheck
#   make docs           regenerate the reference pages
#   make clean          delete build outputs
#
# MODE=release|debug|asan|tsan selects the build directory build/MODE; assertions are always
# enabled. V=1 prints commands, and WERROR=1 makes warnings fatal. NO_MEDIA_TOOLS=1 omits
# quipu-image and quipu-video, which need libvips and FFmpeg; sending photos then fails.
# NO_WEB=1 omits the web app, which needs clang and Node.js. CORPUS, WYCHEPROOF and ISTIO_CRDS
# name optional test data (docs/internals/testing.md).

MODE ?= release
B := build/$(MODE)
Q := $(if $(V),,@)
ifeq ($(origin CC),default)
CC := gcc
endif
# For WebAssembly and libFuzzer, which GCC lacks.
CLANG ?= clang-22
PYTHON ?= /usr/bin/python3
PREFIX ?= /usr/local
LIBDIR ?= $(PREFIX)/lib

FUZZ_SECONDS ?= 120

# Build in parallel by default. A recursive make uses its parent's job server.
ifeq ($(MAKELEVEL)$(filter -j% --jobserver%,$(MAKEFLAGS)),0)
MAKEFLAGS += -j$(shell nproc)
endif
MAKEFLAGS += --no-builtin-rules
.SUFFIXES:
.DELETE_ON_ERROR:
.DEFAULT_GOAL := all

# ---- Sources -----------------------------------------------------------------------------

MODULES := base log consensus services push media gateway client
# MODULE/ becomes libMODULE.a, tools/NAME/ becomes the program NAME, and each C file under
# tests/unit/ becomes a test program.
#
# quipu-image and quipu-video are not built under TSan, which cannot see their libraries' locks.
MEDIA_TOOLS := $(if $(NO_MEDIA_TOOLS)$(filter tsan,$(MODE)),,quipu-image quipu-video)
PROGRAMS := $(MEDIA_TOOLS) $(filter-out quipu-image quipu-video, \
	$(patsubst tools/%/main.c,%,$(wildcard tools/*/main.c)))
WEB     := $(if $(NO_WEB),,web)
UNITS   := $(patsubst %.c,%,$(wildcard tests/unit/*/*.c tests/unit/*/*/*.c))
SIM     := $(wildcard tests/sim/*.c)
SYSTEM  := $(wildcard tests/system/*.c tests/system/*/*.c)
PEERS   := $(patsubst %.c,%,$(wildcard tests/interop/*.c))
FUZZERS := $(patsubst tests/fuzz/fuzz_%.c,%,$(wildcard tests/fuzz/fuzz_*.c))

sources = $(filter-out client/web/%,$(wildcard $(1)/*.c $(1)/*/*.c $(1)/*/*/*.c))
objects = $(patsubst %.c,$(2)/obj/%.o,$(1))

# libtools.a has the code that programs share, and the parts of programs that tests link.
TOOLS := $(foreach d,lib backup quipu-audit/reader quipu-audit/person,$(call sources,tools/$(d))) \
	tools/quipu-audit/sentence.c tools/quipu-audit/verify/erasures.c \
	tools/quipud/service_list.c tools/quipu-image/blurhash.c tools/quipu-video/xiph.c

# ---- Flags -------------------------------------------------------------------------------

# A switch without a default is how the code requires a case for every value of an enum.
WARN := -Werror=switch -Wall -Wextra -Wshadow -Wstrict-prototypes -Wmissing-prototypes \
	-Wpointer-arith -Wvla -Wformat=2 -Wconversion -Wno-sign-conversion \
	$(if $(WERROR),-Werror)
X86 := $(filter x86_64,$(shell uname -m))
HARD := -fstack-protector-strong -fstack-clash-protection \
	-ftrivial-auto-var-init=zero -fzero-call-used-regs=used-gpr \
	-fno-strict-overflow -fno-delete-null-pointer-checks \
	$(if $(X86),-fcf-protection=full)
# On x86, GCC clears and copies structures with `rep stos` and `rep movs`, which are slow to start.
TUNE := -fno-plt $(if $(X86),-mstringop-strategy=libcall)
SANE := -fno-sanitize-recover=all -fno-omit-frame-pointer

CFLAGS_release := -O2 -D_FORTIFY_SOURCE=3 $(HARD) $(TUNE)
CFLAGS_debug   := -O0 $(HARD)
CFLAGS_asan    := -O1 -fsanitize=address,undefined $(SANE)
CFLAGS_tsan    := -O1 -fsanitize=thread $(SANE)
ifeq ($(CFLAGS_$(MODE)),)
$(error MODE is one of release, debug, asan, tsan)
endif
LANGUAGE := -std=gnu23 -D_GNU_SOURCE -I. -isystem build/deps/include -MMD -MP
# Line numbers are enough for stack traces, and compile faster. MODE=debug always has variables too.
SYMBOLS := $(if $(filter asan tsan,$(MODE)),-g1,-g)
build/release/obj/tests/%.o: SYMBOLS := -g1
# Optimizing the code of a unit test takes longer than running it.
build/release/obj/tests/unit/%.o: CFLAGS_release := -O0 -fstack-protector-strong \
	-ftrivial-auto-var-init=zero -Wno-format-truncation -Wno-format-overflow
# Without the option, an initializer leaves padding and all but the first member of a union unset.
ALL_CFLAGS = $(LANGUAGE) -fzero-init-padding-bits=all $(WARN) $(SYMBOLS) -fPIE $(CFLAGS_$(MODE)) \
	$(CFLAGS)
# A sanitizer needs its own compiler's runtime, and the loader would find the system's older one.
LDFLAGS_asan = -Wl,-rpath,$(abspath $(dir $(shell $(CC) -print-file-name=libasan.so)))
LDFLAGS_tsan = $(LDFLAGS_asan)
ALL_LDFLAGS = -Wl,-z,relro,-z,now,-z,noexecstack,-z,separate-code \
	-Wl,--as-needed $(filter -fsanitize=%,$(CFLAGS_$(MODE))) $(LDFLAGS_$(MODE)) $(LDFLAGS)
# The same objects go into the programs and into libquipu.so.
PIC := -fPIC -fno-semantic-interposition
$(B)/obj/base/%.o $(B)/obj/client/%.o: ALL_CFLAGS += $(PIC)
FUZZ_SAN    := address,undefined
FUZZ_CFLAGS := $(LANGUAGE) -g -O1 -fsanitize=fuzzer-no-link,$(FUZZ_SAN) $(SANE)

DEPS_LIBS := $(patsubst %,build/deps/lib/lib%.a,raft microhttpd sodium)
LIBS := $(DEPS_LIBS) -luv -llmdb -llz4 -lxxhash -lssl -lcrypto -ljansson \
	-linih -lz -lcurl -lqrencode -lexpat -lsqlite3 -lutf8proc -lpthread -lm

# ---- Libraries, programs and tests -------------------------------------------------------

# In link order: each library precedes its dependencies.
MODULE_LIBS := $(foreach m,client gateway push media services consensus log base,$(B)/lib$(m).a)

VERSION := $(shell sed -n 's/^.define QUIPU_VERSION "\(.*\)"/\1/p' base/version.h)
# Increase the number with each incompatible change to client/quipu*.h.
SONAME := libquipu.so.0

.PHONY: all programs tests setup deps
all: setup deps $(MODULE_LIBS) programs $(WEB)
programs: $(PROGRAMS:%=$(B)/%) $(B)/$(SONAME) $(B)/quipu-harness
tests: $(UNITS:%=$(B)/%) $(if $(SIM),$(B)/quipu-sim) $(B)/quipu-system-sim

define library # name, sources, build directory
$(3)/lib$(1).a: $(call objects,$(2),$(3))
	$$(Q)rm -f $$@ && ar rcs $$@ $$^
endef
$(foreach m,$(MODULES),$(eval $(call library,$(m),$(call sources,$(m)),$(B))))
$(eval $(call library,tools,$(TOOLS),$(B)))
$(eval $(call library,test,$(call sources,tests/lib),$(B)))

# A change to a library relinks every test program, which lld does in less than half the time.
LLD := /usr/lib/llvm-22/bin/ld.lld
TEST_LINKER := $(if $(wildcard $(LLD)),-B$(dir $(LLD)) -fuse-ld=lld)
$(B)/tests/% $(B)/replay/%: LINKER = $(TEST_LINKER)
# Debug information is most of the size of a test program. MODE=debug and the sanitizers keep it,
# and so does test_constant_time, for valgrind.
$(filter-out %/test_constant_time,$(UNITS:%=build/release/%)): TEST_LINKER += -Wl,--strip-debug
LINK = $(Q)mkdir -p $(@D) && $(CC) $(ALL_CFLAGS) -pie $(LINKER) $(ALL_LDFLAGS) -o $@ \
	$(filter %.o,$^) -Wl,--start-group $(filter-out build/deps/%,$(filter %.a,$^)) \
	-Wl,--end-group $(LIBS) $(LIBS_$(@F))

define tool # name
$(B)/$(1): $(call objects,$(call sources,tools/$(1)),$(B)) \
	$(B)/libtools.a $(MODULE_LIBS) $(DEPS_LIBS)
	@echo "  LINK    $$@"
	$$(LINK)
endef
$(foreach t,$(PROGRAMS),$(eval $(call tool,$(t))))

$(B)/$(SONAME): client/libquipu.map $(B)/libclient.a $(B)/libbase.a $(DEPS_LIBS)
	@echo "  LINK    $@"
	$(Q)$(CC) -shared $(ALL_LDFLAGS) -o $@ -Wl,-soname,$(SONAME),--version-script=$< \
		-Wl,--no-undefined,--gc-sections,-z,nodelete -Wl,--whole-archive $(B)/libclient.a \
		-Wl,--no-whole-archive $(B)/libbase.a $(LIBS)

$(B)/tests/unit/%: $(B)/obj/tests/unit/%.o $(B)/libtest.a $(B)/libtools.a $(MODULE_LIBS) $(DEPS_LIBS)
	@echo "  LINK    $@"
	$(LINK) -lcmocka

$(B)/tests/unit/web/test_bridge: $(call objects,$(wildcard client/web/bridge/*.c),$(B))

# This test links none of the upper layers, to prove that consensus/ does not depend on them.
$(B)/tests/unit/consensus/test_counter_service: $(B)/obj/tests/unit/consensus/test_counter_service.o \
		$(B)/libtest.a $(B)/libconsensus.a $(B)/liblog.a $(B)/libbase.a $(DEPS_LIBS)
	@echo "  LINK    $@"
	$(LINK) -lcmocka

LIBS_quipu-image = $(shell pkg-config --libs vips gmodule-no-export-2.0 libseccomp)
$(B)/obj/tools/quipu-image/transcode.o: ALL_CFLAGS += \
	$(patsubst -I%,-isystem %,$(shell pkg-config --cflags vips))

LIBS_quipu-video = $(shell pkg-config --libs libavformat libavcodec libswscale libavutil libseccomp)
$(B)/quipu-video: $(B)/obj/tools/quipu-image/sandbox.o

$(call objects,$(filter-out $(TOOLS),$(wildcard tools/quipu-image/*.c tools/quipu-video/*.c)),$(B)): \
	| build/.setup-media

# quipud with one more feature level, for the tests of rolling upgrades.
programs: $(B)/quipud-next
$(B)/quipud-next: $(call objects,$(call sources,tools/quipud) tests/upgrade/quipud_next.c \
		tests/lib/next_version.c,$(B)) $(B)/libtools.a $(MODULE_LIBS) $(DEPS_LIBS)
	@echo "  LINK    $@"
	$(LINK) -Wl,--wrap=node_open

# Lets TSan track the descriptors that openat() returns.
$(addprefix build/tsan/,$(PROGRAMS) quipud-next quipu-harness $(UNITS)): \
	build/tsan/obj/tests/support/tsan_openat.o

# C programs that the interoperability tests drive.
$(B)/tests/interop/%: $(B)/obj/tests/interop/%.o $(B)/libclient.a $(B)/libpush.a $(B)/libbase.a \
		$(DEPS_LIBS)
	@echo "  LINK    $@"
	$(LINK)

HARNESS := $(call sources,tests/harness) $(call sources,tools/quipu-bench/generator)
$(B)/quipu-harness: $(call objects,$(HARNESS),$(B)) $(B)/libtools.a $(MODULE_LIBS) $(DEPS_LIBS)
	@echo "  LINK    $@"
	$(LINK)

$(B)/quipu-sim: $(call objects,$(SIM),$(B)) $(B)/libtest.a $(B)/libtools.a $(MODULE_LIBS) $(DEPS_LIBS)
	@echo "  LINK    $@"
	$(LINK) -lcmocka

$(B)/quipu-system-sim: $(call objects,$(SYSTEM),$(B)) $(B)/libtest.a $(B)/libtools.a $(MODULE_LIBS) \
		$(DEPS_LIBS)
	@echo "  LINK    $@"
	$(LINK)

# Each fuzz target is built twice: with libFuzzer for fuzzing, and with gcc to replay its
# corpus. Both omit the directories that no target links.
FUZZ_SOURCES := $(filter-out gateway/admin/% gateway/rest/% gateway/web/% gateway/ws/% media/cdn/%, \
	$(TOOLS) $(foreach m,$(MODULES) tests/lib,$(call sources,$(m))))
$(eval $(call library,replay,$(FUZZ_SOURCES),$(B)))
$(B)/replay/%: $(B)/obj/tests/fuzz/fuzz_%.o $(B)/obj/tests/fuzz/replay.o \
		$(B)/libreplay.a $(DEPS_LIBS)
	@echo "  LINK    $@"
	$(LINK)

$(eval $(call library,product,$(FUZZ_SOURCES),build/fuzz))
build/fuzz/fuzz_%: build/fuzz/obj/tests/fuzz/fuzz_%.o build/fuzz/libproduct.a $(DEPS_LIBS)
	@echo "  FUZZ    $@"
	$(Q)$(CLANG) -fsanitize=fuzzer,$(FUZZ_SAN) -Wl,--as-needed -o $@ \
		$(filter %.o,$^) build/fuzz/libproduct.a $(LIBS) -lcmocka

# Preloaded into quipud by tests/torture: it makes disks fail and clocks jump.
$(B)/torture-shim.so: tests/torture/shim.c | build/.setup
	@echo "  LINK    $@"
	$(Q)mkdir -p $(@D) && $(CC) $(LANGUAGE) $(WARN) -g -O2 -fPIC -shared -MF $@.d \
		-MT $@ -o $@ $<

# Keep make from deleting objects as intermediate files.
.PRECIOUS: $(B)/obj/%.o build/asan/obj/%.o build/fuzz/obj/%.o

# ---- Compilation; changing the flags rebuilds everything ---------------------------------

$(shell mkdir -p $(B)/obj)
FLAGS_NOW := $(CC) $(filter-out -Werror,$(ALL_CFLAGS)) $(PIC)
ifneq ($(FLAGS_NOW),$(shell cat $(B)/obj/flags 2>/dev/null))
$(shell printf '%s\n' '$(FLAGS_NOW)' > $(B)/obj/flags)
endif

SETUP = CC='$(lastword $(CC))' tools/dev/setup
# After a failure, setup reports whether the cause is a PATH with an older compiler.
$(B)/obj/%.o: %.c $(B)/obj/flags | build/.setup build/deps/.done
	@mkdir -p $(@D)
	$(if $(V),,@echo "  CC      $<")
	$(Q)$(CC) $(ALL_CFLAGS) -c -o $@ $< || { QUIPU_NO_SETUP=1 $(SETUP) build; exit 1; }

build/fuzz/obj/%.o: %.c | build/.setup build/deps/.done setup-fuzz
	@mkdir -p $(@D)
	$(if $(V),,@echo "  CLANG   $<")
	$(Q)$(CLANG) $(FUZZ_CFLAGS) -c -o $@ $<

-include $(shell find $(B)/obj $(if $(filter fuzz build/fuzz/%,$(MAKECMDGOALS)),build/fuzz/obj) -name '*.d' 2>/dev/null)

# ---- Dependencies ------------------------------------------------------------------------

.PHONY: toolchain
toolchain:
	$(Q)tools/dev/toolchain $(DIR)
setup: build/.setup
deps: build/deps/.done
build/.setup: tools/dev/setup tools/dev/packages
	@mkdir -p build
	$(Q)$(SETUP) build test
	@touch $@
build/.setup-media: tools/dev/packages | build/.setup
	$(Q)tools/dev/setup media-tools
	@touch $@
build/deps/.done: tools/dev/deps | build/.setup
	$(Q)CC='$(lastword $(CC))' tools/dev/deps # CC may be "ccache gcc"
	@touch $@
$(DEPS_LIBS): build/deps/.done ;

# This must be a static pattern rule, because make skips implicit rules for phony targets.
SETUPS = setup-media-tests setup-fuzz setup-format setup-tidy setup-fresh setup-interop setup-model \
	setup-torture setup-wasm setup-web-tests setup-web-all setup-deploy setup-image setup-publish \
	setup-kube
.PHONY: $(SETUPS)
$(SETUPS): setup-%:
	$(Q)tools/dev/setup $*
# Only one installation runs at a time, and a waiting one would occupy a job of make.
setup-media-tests: | build/.setup-media
setup-web-tests: | $(if $(MEDIA_TOOLS),setup-media-tests,build/.setup)

# ---- Test suites -------------------------------------------------------------------------

.PHONY: check test unit sim system-sim hostile-sim scenario sanitize
.PHONY: fuzz fuzz-api fuzz-smoke mutants interop replays torture
MEDIA_TESTS = $(if $(MEDIA_TOOLS),setup-media-tests)
RUN_TESTS = $(Q)B=$(B) ONLY='$(ONLY)' SEEDS='$(SEEDS)' SEED='$(SEED)' ARGS='$(ARGS)' \
	PYTHON=$(PYTHON) tools/dev/suites/tests

# tools/dev/suites/tests builds these. `make test` does without a second, sanitized build.
replays: $(FUZZERS:%=$(B)/replay/%)

# The scenario tests mostly wait, so the deterministic suites run alongside them.
test: export BACKGROUND = sim fuzz-smoke system-sim hostile-sim
# Bundling the web app uses one core, so the second make compiles the tests at the same time.
test: programs $(MEDIA_TESTS) $(B)/torture-shim.so $(if $(WEB),web-engine web-modules setup-web-tests)
	$(Q)$(MAKE) $(if $(V),,-s) --no-print-directory $(WEB:%=build/%/index.html) tests
	$(RUN_TESTS) unit scenario $(WEB:%=%-core)
.PHONY: web-tests test-web test-web-soak
web-tests: programs web web-modules setup-web-tests $(MEDIA_TESTS)
test-web: web-tests setup-web-all
	$(RUN_TESTS) web
MESSAGES ?= 2000
test-web-soak: export QUIPU_SOAK_MESSAGES = $(MESSAGES)
test-web-soak: web-tests
	$(RUN_TESTS) web-soak
# These four seeds have many faults but few messages, so they are short.
check: export FIRST_SEED = 26
check: SEEDS = 4
check: export BACKGROUND = static sim
check: export REUSE = 1
check: programs tests setup-format $(WEB:%=%-modules)
	$(RUN_TESTS) unit smoke
unit: $(UNITS:%=$(B)/%)
	$(RUN_TESTS) unit
sim: $(B)/quipu-sim
	$(RUN_TESTS) sim
system-sim hostile-sim: $(B)/quipu-system-sim
	$(RUN_TESTS) $@
scenario: programs $(MEDIA_TESTS) $(B)/torture-shim.so
	$(RUN_TESTS) scenario
.PHONY: test-scale
test-scale: programs $(B)/torture-shim.so $(B)/tests/unit/gateway/test_capacity
	$(RUN_TESTS) scale
.PHONY: verify
verify: | build/.setup
	$(Q)tools/dev/suites/verify $(ONLY)
# Runs both modes even if the first one fails.
sanitize:
	$(Q)rc=0; for mode in asan tsan; do \
		echo "=== MODE=$$mode"; \
		$(MAKE) --no-print-directory -k MODE=$$mode tested || rc=1; \
	done; exit $$rc
# The simulator has one thread, and the system simulator has coroutines that TSan cannot follow.
SIMULATORS := $(if $(filter tsan,$(MODE)),,sim system-sim)
.PHONY: tested
tested: programs $(MEDIA_TESTS) $(UNITS:%=$(B)/%) $(SIMULATORS:%=$(B)/quipu-%)
	$(RUN_TESTS) unit $(SIMULATORS) $(if $(SIMULATORS),hostile-sim fuzz-smoke) scenario
fuzz-smoke: B = build/asan
fuzz-smoke: | build/.setup build/deps/.done
	$(RUN_TESTS) fuzz-smoke
fuzz: $(FUZZERS:%=build/fuzz/fuzz_%)
	$(Q)ONLY='$(ONLY)' FUZZ_SECONDS=$(FUZZ_SECONDS) tools/dev/suites/fuzz
fuzz-api: | build/.setup build/deps/.done
	$(Q)$(MAKE) --no-print-directory MODE=asan build/asan/quipud $(MEDIA_TOOLS:%=build/asan/%)
	$(Q)QUIPU_BUILD=$(CURDIR)/build/asan PYTHONPATH=tests $(PYTHON) -m apifuzz.run \
		--minutes $(MINUTES) $(if $(SEED),--seed $(SEED))
mutants: tests setup-format
	$(Q)B=$(B) tools/dev/suites/mutants
interop: programs $(PEERS:%=$(B)/%) setup-interop
	$(RUN_TESTS) interop
.PHONY: test-deploy
test-deploy: programs $(WEB:%=%-tests) setup-deploy
	$(RUN_TESTS) deploy
.PHONY: test-kube
test-kube: programs setup-kube
	$(RUN_TESTS) kube
MINUTES ?= 30
torture: programs $(B)/torture-shim.so setup-torture
	$(Q)B=$(B) PYTHON=$(PYTHON) tools/dev/suites/torture --minutes $(MINUTES) \
		$(if $(SEED),--seed $(SEED)) $(ARGS)
.PHONY: gray-failures
gray-failures: programs $(B)/torture-shim.so setup-torture
	$(Q)B=$(B) PYTHON=$(PYTHON) tools/dev/suites/torture --table $(ARGS)
.PHONY: model
model: setup-model
	$(Q)tools/dev/suites/model
KILLS ?= 500
.PHONY: client-crash
client-crash: programs
	$(Q)QUIPU_BUILD=$(CURDIR)/$(B) QUIPU_KILLS=$(KILLS) QUIPU_SEED=$(SEED) \
		$(PYTHON) -m pytest -q tests/scenario/client/test_client_crash.py
FORGERIES ?= 10000
.PHONY: forgeries
forgeries: programs
	$(Q)QUIPU_BUILD=$(CURDIR)/$(B) QUIPU_FORGERIES=$(FORGERIES) QUIPU_SEED=$(SEED) \
		$(PYTHON) -m pytest -q -rP tests/scenario/audit/test_audit_cluster.py -k no_forgery

include client/web/wasm/build.mk
include client/web/build.mk
include tools/deploy/build.mk

# ---- Running -----------------------------------------------------------------------------

.PHONY: run cluster cluster-stop bench corpus fresh upgrade
run: programs $(WEB)
	$(Q)B=$(B) tools/dev/run
cluster: programs $(WEB)
	$(Q)B=$(B) tools/dev/cluster start
cluster-stop:
	$(Q)B=$(B) tools/dev/cluster stop
RUN_BENCH = $(Q)QUIPU_BUILD=$(B) PYTHONPATH=tests $(PYTHON) -m bench
bench: programs $(if $(filter web,$(ARGS)),web-tests)
	$(RUN_BENCH) $(ARGS)
corpus: programs
	$(RUN_BENCH) corpus -- $(ARGS)
upgrade: programs
	$(Q)B=$(B) tools/dev/suites/upgrade $(FROM)
fresh: setup-fresh
	$(Q)tools/dev/suites/fresh

# ---- Maintenance -------------------------------------------------------------------------

.PHONY: tidy fmt docs install install-library clean help
tidy: programs setup-format setup-tidy $(WEB:%=%-modules) | build/.setup build/deps/.done
	$(Q)tools/dev/lint/tidy
fmt: setup-format $(WEB:%=%-modules)
	$(Q)tools/dev/lint/format
	$(if $(WEB),$(Q)cd client/web && npm run -s format)
docs: programs
	$(Q)B=$(B) tools/dev/generate/gen-docs
INSTALL_ROOT = $(DESTDIR)$(PREFIX)
install: programs install-library $(WEB:%=install-%) \
		$(PROGRAMS:%=$(B)/man/%.1) $(PROGRAMS:%=$(B)/completions/%)
	$(Q)install -D -t $(INSTALL_ROOT)/bin $(PROGRAMS:%=$(B)/%)
	$(Q)install -D -m 644 -t $(INSTALL_ROOT)/share/man/man1 $(PROGRAMS:%=$(B)/man/%.1)
	$(Q)install -D -m 644 -t $(INSTALL_ROOT)/share/bash-completion/completions \
		$(PROGRAMS:%=$(B)/completions/%)
install-library: $(B)/$(SONAME)
	$(Q)install -D $< $(DESTDIR)$(LIBDIR)/libquipu.so.$(VERSION)
	$(Q)ln -sf libquipu.so.$(VERSION) $(DESTDIR)$(LIBDIR)/$(SONAME)
	$(Q)ln -sf $(SONAME) $(DESTDIR)$(LIBDIR)/libquipu.so
	$(Q)install -D -m 644 -t $(INSTALL_ROOT)/include $(wildcard client/quipu*.h)
	$(Q)sed 's|@PREFIX@|$(PREFIX)|; s|@LIBDIR@|$(LIBDIR)|; s|@VERSION@|$(VERSION)|' \
		client/quipu.pc.in > $(B)/quipu.pc
	$(Q)install -D -m 644 -t $(DESTDIR)$(LIBDIR)/pkgconfig $(B)/quipu.pc
# Each program generates its own man page and completion script (tools/lib/cli.h).
$(B)/man/%.1: $(B)/%
	$(Q)mkdir -p $(@D) && $< --help=man > $@
$(B)/completions/%: $(B)/%
	$(Q)mkdir -p $(@D) && $< --help=bash > $@
clean:
	$(Q)rm -rf build/release build/debug build/asan build/tsan build/fuzz build/mutants build/tidy \
		build/wasm build/web build/web-components.json build/web-cache build/web-tests \
		build/web-types.ts build/deploy build/verify
help:
	@sed -n '/^#/!q; s/^# \{0,1\}//p' Makefile

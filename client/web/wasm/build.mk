# Compiles libquipu without its native host, client/uv/, into build/wasm/libquipu.a for wasm32-wasi,
# together with its dependencies. `make web-engine` links that with host/ and ../bridge/ into
# build/wasm/quipu.wasm, the engine of the web app. `make wasm` runs tests/wasm/ under Node.
#
# The other files in this directory replace what WASI lacks. The library is single-threaded, and its
# host must ensure that only one instance opens a database.

WASM := build/wasm
WASM_SRC := build/deps/src

.PHONY: web-engine wasm wasm-test
$(WASM)/.sources: tools/dev/deps tools/dev/packages | build/.setup
	$(Q)tools/dev/setup wasm
	$(Q)CC='$(lastword $(CC))' tools/dev/deps --source sqlite3 libsodium bearssl jansson utf8proc zlib
	@mkdir -p $(@D) && touch $@
# The second make sees the unpacked sources.
web-engine: $(WASM)/.sources
	$(Q)$(MAKE) $(if $(V),,-s) --no-print-directory $(WASM)/quipu.wasm
wasm: $(WASM)/.sources
	$(Q)$(MAKE) --no-print-directory wasm-test
wasm-test: $(WASM)/test_client.wasm
	$(Q)node --disable-warning=ExperimentalWarning tests/wasm/run.mjs $<

ifneq ($(filter wasm-test $(WASM)/%,$(MAKECMDGOALS)),)

WASM_CLIENT := $(filter-out client/uv/%,$(call sources,client))
WASM_HOST := $(wildcard client/web/wasm/host/*.c client/web/bridge/*.c)
WASM_OWN := $(WASM_CLIENT) $(wildcard client/web/wasm/*.c base/codec/*.c base/proto/*.c) \
	$(patsubst %,base/%.c,alloc buf clock err map rand $(addprefix crypto/,hash note oprf sign tlog))
WASM_SODIUM := $(WASM_SRC)/libsodium/src/libsodium
WASM_THIRD_PARTY := $(WASM)/sqlite/sqlite3.c $(shell find $(WASM_SODIUM) -name '*.c') \
	$(wildcard $(WASM_SRC)/jansson/src/*.c) $(WASM_SRC)/utf8proc/utf8proc.c \
	$(patsubst %,$(WASM_SRC)/zlib/%.c,adler32 crc32 deflate inffast inflate inftrees trees zutil) \
	$(patsubst %,$(WASM_SRC)/bearssl/src/%.c,$(addprefix hash/,md5 sha1 sha2small) \
		$(addprefix codec/,dec32be dec32le enc32be enc32le) \
		$(addprefix symcipher/,aes_ct aes_ct_enc aes_ct_dec aes_ct_cbcenc aes_ct_cbcdec))
WASM_HEADERS := $(addprefix $(WASM)/include/,sqlite3.h jansson_config.h sodium/version.h xxhash.h)

# Debian 12's wasi-libc has only the deprecated name of the target wasm32-wasip1.
WASM_CC = $(CLANG) --target=wasm32-wasi -Wno-deprecated -Os -D_GNU_SOURCE -DZ_SOLO \
	$(addprefix -isystem , \
	client/web/wasm/include $(WASM)/include $(WASM)/include/sodium $(WASM_SODIUM)/include \
	$(WASM_SODIUM)/include/sodium $(addprefix $(WASM_SRC)/,bearssl/inc jansson/src utf8proc zlib))

$(WASM)/obj/%.o: WASM_FLAGS = -std=gnu23 -I. -MMD -MP $(WARN)
$(WASM)/obj/$(WASM_SRC)/libsodium/%.o: WASM_FLAGS = -w -DCONFIGURED -DNATIVE_LITTLE_ENDIAN \
	-DHAVE_GETENTROPY -DHAVE_SYS_RANDOM_H -DHAVE_EXPLICIT_BZERO -D_WASI_EMULATED_SIGNAL
$(WASM)/obj/$(WASM_SRC)/jansson/%.o: WASM_FLAGS = -w -DHAVE_STDINT_H -DHAVE_UNISTD_H
$(WASM)/obj/$(WASM_SRC)/bearssl/%.o: WASM_FLAGS = -w -I$(WASM_SRC)/bearssl/src
$(WASM)/obj/$(WASM_SRC)/utf8proc/%.o $(WASM)/obj/$(WASM_SRC)/zlib/%.o: WASM_FLAGS = -w
$(WASM)/obj/$(WASM)/sqlite/%.o: WASM_FLAGS = -w -Oz -include client/web/wasm/sqlite_config.h
$(WASM)/obj/$(WASM)/sqlite/sqlite3.o: client/web/wasm/sqlite_config.h

$(WASM)/obj/%.o: %.c | $(WASM_HEADERS)
	@mkdir -p $(@D)
	$(if $(V),,@echo "  WASM    $<")
	$(Q)$(WASM_CC) $(WASM_FLAGS) -c -o $@ $<

# CFLAGS applies only to SQLite's code generators, which run once.
$(WASM)/sqlite/sqlite3.c:
	@echo "  GEN     $@"
	$(Q)mkdir -p $(@D) && cd $(@D) && \
		{ CFLAGS=-O0 $(CURDIR)/$(WASM_SRC)/sqlite3/configure && make sqlite3.c; } >log 2>&1 || \
		{ tail log; exit 1; }
$(WASM)/include/sqlite3.h: $(WASM)/sqlite/sqlite3.c
	$(Q)install -D -m 644 $(<D)/sqlite3.h $@
$(WASM)/include/jansson_config.h:
	$(Q)install -D -m 644 $(WASM_SRC)/jansson/android/jansson_config.h $@
	$(Q)touch $(@D)/jansson_private_config.h
$(WASM)/include/sodium/version.h:
	$(Q)install -D -m 644 $(WASM_SRC)/libsodium/builds/msvc/version.h $@
$(WASM)/include/xxhash.h:
	$(Q)install -D -m 644 /usr/include/xxhash.h $@

$(WASM)/libquipu.a: $(call objects,$(WASM_OWN) $(WASM_THIRD_PARTY),$(WASM))
	$(Q)rm -f $@ && llvm-ar-22 qcs $@ $^

WASM_LINK = $(Q)$(WASM_CC) -Wl,--stack-first,-z,stack-size=1048576 -o $@ $^ -lwasi-emulated-signal

$(WASM)/quipu.wasm: $(call objects,$(WASM_HOST),$(WASM)) $(WASM)/libquipu.a
	@echo "  LINK    $@"
	$(WASM_LINK) -mexec-model=reactor -Wl,--export=xcalloc,--export=free \
		-Wl,--strip-all,--compress-relocations

# All of the client is linked and kept, so that a reference to a missing function is an error.
$(WASM)/test_client.wasm: $(call objects,tests/wasm/test_client.c $(WASM_CLIENT),$(WASM)) \
		$(WASM)/libquipu.a
	@echo "  LINK    $@"
	$(WASM_LINK) -Wl,--no-gc-sections

-include $(patsubst %.c,$(WASM)/obj/%.d,$(WASM_OWN) $(WASM_HOST) tests/wasm/test_client.c)

endif

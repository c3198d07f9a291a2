/* Runs libquipu in a web worker: opens the device, forwards calls to the bridge, and drives the
 * connection. The worker calls web_run() soon after any other export, and when its timer is due.
 *
 * The main thread holds a Web Lock for as long as the worker exists, so the host needs no device
 * lock. */
#include "base/minmax.h"
#include "client/api/modules.h"
#include "client/web/bridge/bridge.h"
#include "client/web/wasm/host/files.h"
#include "client/web/wasm/host/host.h"
#include "client/web/wasm/host/request.h"

#include <string.h>

#define DATABASE_PATH "/data/device.db" /* see app/worker/wasi.ts */
#define UNSENT_MAX (1u << 20)		/* bytes in the socket's buffer that pause the output */
#define FULL_WAIT_MS 50			/* shortest timer delay while the output is paused */
#define WAIT_MAX_MS 60000
#define US_PER_MS 1000ull

WASM_IMPORT(output) void js_output(const char *json, size_t size);
/* The outcome is reported by web_socket_opened() or web_socket_closed(). */
WASM_IMPORT(socket_open) void js_socket_open(void);
WASM_IMPORT(socket_send) void js_socket_send(const void *p, size_t n);
/* Nothing more is reported about this socket afterwards. */
WASM_IMPORT(socket_close) void js_socket_close(void);
WASM_IMPORT(socket_unsent) size_t js_socket_unsent(void);

/* Replaces a key file of `size` bytes with one that has the passphrase `to` instead of `from`. An
 * empty passphrase means none, and an empty file a new key. Returns the new size, 0 if `from` is
 * wrong, or -1. web_open_error() explains both failures. */
WASM_EXPORT(convert_key)
int web_convert_key(uint8_t *file, size_t size, size_t capacity, const char *from, const char *to);
/* Returns 0, or an enum quipu_status that web_open_error() explains. */
WASM_EXPORT(open) int web_open(const uint8_t *key, size_t size);
WASM_EXPORT(open_error) const char *web_open_error(void);
WASM_EXPORT(close) void web_close(void);
/* Returns the milliseconds until the next call is due. */
WASM_EXPORT(run) unsigned web_run(void);
WASM_EXPORT(call) void web_call(uint32_t id, const char *method, const char *params, size_t size);
WASM_EXPORT(cancel) void web_cancel(uint32_t id);
WASM_EXPORT(check_connection) void web_check_connection(void);
WASM_EXPORT(socket_opened) void web_socket_opened(void);
WASM_EXPORT(socket_message) void web_socket_message(const void *p, size_t n);
WASM_EXPORT(socket_closed) void web_socket_closed(unsigned code);

static struct {
	struct runtime_host base;
	struct quipu *q;
	struct vault *vault;
	struct db *db;
	struct delivery_engine *engine; /* NULL unless attached */
	struct quipu_error open_error;
	bool woken; /* runtime_run() is due */
} host;

static void wake(struct runtime_host *h)
{
	(void)h;
	host.woken = true;
}

/* ---- The engine's connection ------------------------------------------------------------- */

static void attach(struct runtime_host *h, struct delivery_engine *engine)
{
	host.engine = engine;
	wake(h);
}

static void detach(struct runtime_host *h)
{
	(void)h;
	host.engine = NULL;
	js_socket_close();
}

static bool is_output_paused(void)
{
	return js_socket_unsent() > UNSENT_MAX;
}

static void pump(struct runtime_host *h)
{
	struct buf message = BUF_INIT;

	while (!is_output_paused() && delivery_next_message(host.engine, &message)) {
		js_socket_send(message.data, message.len);
		buf_clear(&message);
	}
	buf_release(&message);
	if (delivery_wants_close(host.engine)) {
		js_socket_close();
		delivery_on_closed(host.engine, 0);
		wake(h);
	} else if (delivery_wants_dial(host.engine)) {
		js_socket_open();
	}
}

void web_socket_opened(void)
{
	delivery_on_connect(host.engine);
}

void web_socket_message(const void *p, size_t n)
{
	delivery_on_message(host.engine, p, n);
}

void web_socket_closed(unsigned code)
{
	delivery_on_closed(host.engine, code);
}

void web_check_connection(void)
{
	quipu_check_connection(host.q);
}

/* ---- Running the runtime -------------------------------------------------------------------- */

unsigned web_run(void)
{
	uint64_t now = clock_us(&clock_real), deadline;

	if (!runtime_wants_connection(host.q) && quipu_state(host.q, NULL) == QUIPU_STATE_OFFLINE)
		quipu_connect(host.q);
	if (host.engine && delivery_deadline_us(host.engine) <= now)
		delivery_tick(host.engine);
	host.woken = false;
	runtime_run(host.q);
	bridge_flush(host.q);
	if (host.woken)
		return 0;
	now = clock_us(&clock_real);
	deadline = min_u64(runtime_deadline_us(host.q), now + WAIT_MAX_MS * US_PER_MS);
	if (host.engine)
		deadline = min_u64(
			deadline, max_u64(delivery_deadline_us(host.engine),
					  is_output_paused() ? now + FULL_WAIT_MS * US_PER_MS : 0));
	return (unsigned)(deadline > now ? (deadline - now) / US_PER_MS : 0) + 1;
}

void web_call(uint32_t id, const char *method, const char *params, size_t size)
{
	bridge_call(host.q, id, method, params, size);
}

void web_cancel(uint32_t id)
{
	bridge_cancel(host.q, id);
}

void bridge_output(const char *json, size_t size)
{
	js_output(json, size);
}

/* ---- Opening and closing ----------------------------------------------------------------- */

static const struct runtime_host_ops host_ops = {
	.wake = wake,
	.request = web_request_start,
	.cancel = web_request_cancel,
	.discard_connections = web_discard_connections,
	.attach = attach,
	.detach = detach,
	.pump = pump,
};

int web_convert_key(uint8_t *file, size_t size, size_t capacity, const char *from, const char *to)
{
	/* RFC 9106, section 4, second option. WebAssembly never returns memory, and phones have
	 * little. */
	const struct key_wrap_cost cost = { .passes = 3, .memory_kib = 64 * 1024 };
	const struct bytes old_passphrase = bytes_text(from), new_passphrase = bytes_text(to);
	struct buf converted = BUF_INIT;
	struct vault *vault;
	struct err e;
	int rv = 0, result;

	prim_init();
	if (size)
		rv = vault_import_key(&vault, file, size, *from ? &old_passphrase : NULL, &e);
	else
		vault = vault_new(&rand_real);
	if (!rv)
		rv = vault_export_key(vault, *to ? &new_passphrase : NULL, cost, &rand_real,
				      &converted, &e);
	vault_free(vault);
	if (rv) {
		runtime_fail(&host.open_error, QUIPU_ERR_STORAGE, "store", "%s", e.msg);
		result = rv == ERR_PERM ? 0 : -1;
	} else {
		AN(converted.len <= capacity);
		memcpy(file, converted.data, converted.len);
		result = (int)converted.len;
	}
	prim_wipe_buf(&converted);
	return result;
}

int web_open(const uint8_t *key, size_t size)
{
	const struct quipu_options options = { .agent = "quipu-web",
					       .send_receipts = true,
					       .on_event = bridge_on_event };
	struct runtime_config config = { .modules = api_modules,
					 .host = &host.base,
					 .options = &options,
					 .clock = &clock_real,
					 .rand = &rand_real,
					 .attachments = &web_attachment_ops,
					 .message_mode = true };
	struct err e;

	prim_init();
	if (vault_import_key(&host.vault, key, size, NULL, &e) ||
	    db_open(&host.db, DATABASE_PATH, host.vault, &rand_real, &e))
		return runtime_fail(&host.open_error,
				    e.code == ERR_VERSION ? QUIPU_ERR_VERSION : QUIPU_ERR_STORAGE,
				    "store", "%s", e.msg);
	host.base.ops = &host_ops;
	config.db = host.db;
	config.vault = host.vault;
	return runtime_open(&host.q, &config, &host.open_error);
}

const char *web_open_error(void)
{
	return host.open_error.message;
}

void web_close(void)
{
	runtime_close(host.q);
	db_close(host.db);
	vault_free(host.vault);
	host.q = NULL;
}

/* Forwards the files, streamed requests, sources and sinks of attachments to JavaScript. */
#include "client/web/wasm/host/files.h"
#include "base/alloc.h"
#include "base/minmax.h"
#include "client/web/bridge/bridge.h"
#include "client/web/wasm/host/host.h"
#include "client/web/wasm/host/request.h"

#include <stdlib.h>

/* A request body is in memory. The server also syncs after each, and proxies limit their size. */
#define BODY_MAX (4u << 20)

/* The results of the file imports: `Result` in files.ts. Offsets and sizes are doubles. */
enum { JS_OK = 0, JS_AGAIN = -1, JS_NOT_FOUND = -2, JS_FULL = -3, JS_SHORT = -4 };

WASM_IMPORT(file_open) void *js_file_open(uint64_t name, bool write);
/* Returns the size, or a negative result. */
WASM_IMPORT(file_size) double js_file_size(void *file);
WASM_IMPORT(file_read) int js_file_read(void *file, double at, void *p, size_t n);
WASM_IMPORT(file_write) int js_file_write(void *file, double at, const void *p, size_t n);
WASM_IMPORT(file_clear) int js_file_clear(void *file);
WASM_IMPORT(file_sync) int js_file_sync(void *file);
WASM_IMPORT(file_close) void js_file_close(void *file);
WASM_IMPORT(file_remove) int js_file_remove(uint64_t name);
WASM_IMPORT(storage_quota) double js_storage_quota(void);
WASM_IMPORT(storage_usage) double js_storage_usage(void);

/* Returns -1 if no data is ready, and -2 if the source cannot be read. */
WASM_IMPORT(source_read) int js_source_read(uint32_t source, void *p, size_t n);
WASM_IMPORT(sink_write) void js_sink_write(uint32_t sink, const void *p, size_t n);

struct stream {
	struct attachment_stream callbacks;
	struct client_response response;
};

/* Leads to the exports below, of which web_stream_done() is the last, unless it is aborted. */
WASM_IMPORT(stream_start)
void js_stream_start(struct stream *s, const char *method, const char *path, const char *headers,
		     const void *body, size_t size);
WASM_IMPORT(stream_abort) void js_stream_abort(struct stream *s);

WASM_EXPORT(stream_sent) void web_stream_sent(struct stream *s, size_t n);
/* These two return false if the response must be abandoned. */
WASM_EXPORT(stream_header) bool web_stream_header(struct stream *s, const char *header);
WASM_EXPORT(stream_body) bool web_stream_body(struct stream *s, const void *p, size_t n);
/* `error` is empty if the response is complete. */
WASM_EXPORT(stream_done) void web_stream_done(struct stream *s, const char *error);

/* ---- Files ------------------------------------------------------------------------------- */

static int convert(int result, const char *action, struct err *e)
{
	int code = result == JS_NOT_FOUND ? ERR_NOT_FOUND :
		   result == JS_FULL	  ? ERR_NOSPACE :
		   result == JS_SHORT	  ? ERR_CORRUPT :
					    ERR_IO;

	if (result == JS_OK || result == JS_AGAIN)
		return result == JS_OK ? 0 : ERR_AGAIN;
	return err_set(e, code, "cannot %s the file of an attachment: %s", action, err_text(code));
}

static int open_file(struct runtime_host *h, uint64_t name, bool write, void **file, struct err *e)
{
	(void)h;
	(void)e;
	*file = js_file_open(name, write);
	return 0;
}

static int get_size(struct runtime_host *h, void *file, uint64_t *size, struct err *e)
{
	double result = js_file_size(file);

	(void)h;
	if (result < 0)
		return convert((int)result, "open", e);
	*size = (uint64_t)result;
	return 0;
}

static int read_file(struct runtime_host *h, void *file, uint64_t at, void *p, size_t n,
		     struct err *e)
{
	(void)h;
	return convert(js_file_read(file, (double)at, p, n), "read", e);
}

static int write_file(struct runtime_host *h, void *file, uint64_t at, const void *p, size_t n,
		      struct err *e)
{
	(void)h;
	return convert(js_file_write(file, (double)at, p, n), "write", e);
}

static int clear_file(struct runtime_host *h, void *file, struct err *e)
{
	(void)h;
	return convert(js_file_clear(file), "truncate", e);
}

static int sync_file(struct runtime_host *h, void *file, struct err *e)
{
	(void)h;
	return convert(js_file_sync(file), "flush", e);
}

static void close_file(struct runtime_host *h, void *file)
{
	(void)h;
	js_file_close(file);
}

static int remove_file(struct runtime_host *h, uint64_t name, struct err *e)
{
	int result = js_file_remove(name);

	(void)h;
	return convert(result == JS_NOT_FOUND ? JS_OK : result, "delete", e);
}

static void get_space(struct runtime_host *h, uint64_t *capacity, uint64_t *available)
{
	(void)h;
	*capacity = (uint64_t)js_storage_quota();
	*available = *capacity - min_u64(*capacity, (uint64_t)js_storage_usage());
}

long bridge_read_source(uint32_t source, void *data, size_t size)
{
	int n = js_source_read(source, data, size);

	return n >= 0 ? n : n == -1 ? QUIPU_ERR_BUSY : QUIPU_ERR_STORAGE;
}

void bridge_write_sink(uint32_t sink, const void *data, size_t size)
{
	js_sink_write(sink, data, size);
}

/* ---- Requests ---------------------------------------------------------------------------- */

static void *start_stream(struct runtime_host *h, const struct client_request *r,
			  const struct attachment_stream *callbacks)
{
	size_t size = callbacks->read_body ? (size_t)min_u64(r->body_len, BODY_MAX) : 0;
	struct stream *s = xmalloc(sizeof *s);
	struct buf headers = BUF_INIT;
	void *body = xmalloc(size + 1);

	(void)h;
	s->callbacks = *callbacks;
	client_response_init(&s->response);
	s->response.on_body = callbacks->on_body;
	s->response.arg = callbacks->arg;
	web_request_format_headers(&headers, r);
	if (!size || callbacks->read_body(callbacks->arg, body, size))
		js_stream_start(s, r->method, r->path, (const char *)headers.data, body, size);
	prim_wipe_buf(&headers);
	free(body);
	return s;
}

static void cancel_stream(struct runtime_host *h, void *request)
{
	struct stream *s = request;

	(void)h;
	js_stream_abort(s);
	client_response_release(&s->response);
	free(s);
}

void web_stream_sent(struct stream *s, size_t n)
{
	if (s->callbacks.on_sent)
		s->callbacks.on_sent(s->callbacks.arg, n);
}

bool web_stream_header(struct stream *s, const char *header)
{
	return client_response_parse(&s->response, header, "", 0, NULL) == 0;
}

bool web_stream_body(struct stream *s, const void *p, size_t n)
{
	return client_response_add_body(&s->response, p, n, NULL) == 0;
}

void web_stream_done(struct stream *s, const char *error)
{
	s->callbacks.done(s->callbacks.arg, *error ? NULL : &s->response, error);
	cancel_stream(NULL, s);
}

const struct attachment_host_ops web_attachment_ops = {
	.open = open_file,
	.size = get_size,
	.read = read_file,
	.write = write_file,
	.clear = clear_file,
	.sync = sync_file,
	.close = close_file,
	.remove = remove_file,
	.space = get_space,
	.request = start_stream,
	.cancel = cancel_stream,
};

/* The errors and results that libquipu returns, and the JSON values of the REST API. */
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "base/codec/utf8.h"
#include "base/version.h"
#include "client/runtime/runtime_impl.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

const char *quipu_version(void)
{
	return QUIPU_VERSION;
}

bool quipu_is_group(uint64_t id)
{
	return is_group_id(id);
}

/* ---- Errors ------------------------------------------------------------------------------ */

const char *quipu_explain(const char *name)
{
	static const char *const table[][2] = {
#define X(name, text) { name, text },
#include "client/runtime/problem.tbl"
	};
	size_t i;

	for (i = 0; i < sizeof table / sizeof table[0]; i++)
		if (strcmp(table[i][0], name) == 0)
			return table[i][1];
	return name;
}

/* Replaces control characters and invalid UTF-8, which may come from the server or from a
 * truncated character, so that applications can display an error without escaping it. */
static void make_printable(char *text)
{
	size_t left = strlen(text), n;

	for (; left; text += n, left -= n) {
		uint8_t first = (uint8_t)text[0];

		n = utf8_char_length(text, left);
		if (first < 0x20 || first == 0x7f || !n ||
		    (first == 0xc2 && (uint8_t)text[1] < 0xa0)) {
			text[0] = '?';
			n = 1;
		}
	}
}

int runtime_vfail(struct quipu_error *error, int code, const char *name, const char *fmt,
		  va_list ap)
{
	struct quipu_error copy = { .code = code }; /* the arguments may point into *error */

	if (!error)
		return code;
	snprintf(copy.name, sizeof copy.name, "%s", name);
	vsnprintf(copy.message, sizeof copy.message, fmt, ap);
	make_printable(copy.name);
	make_printable(copy.message);
	*error = copy;
	return code;
}

int runtime_fail(struct quipu_error *error, int code, const char *name, const char *fmt, ...)
{
	va_list ap;

	va_start(ap, fmt);
	runtime_vfail(error, code, name, fmt, ap);
	va_end(ap);
	return code;
}

int runtime_fail_err(struct quipu_error *error, const struct err *e)
{
	static const struct {
		int internal, code;
		const char *name;
	} table[] = {
		{ ERR_INVALID, QUIPU_ERR_INVALID, "invalid" },
		{ ERR_FORMAT, QUIPU_ERR_INVALID, "invalid" },
		{ ERR_CONFIG, QUIPU_ERR_INVALID, "invalid" },
		{ ERR_TOO_LARGE, QUIPU_ERR_INVALID, "invalid" },
		{ ERR_TLS, QUIPU_ERR_INVALID, "tls" },
		{ ERR_NOT_FOUND, QUIPU_ERR_NOT_FOUND, "not-found" },
		{ ERR_EXISTS, QUIPU_ERR_EXISTS, "exists" },
		{ ERR_PERM, QUIPU_ERR_DENIED, "forbidden" },
		{ ERR_FULL, QUIPU_ERR_BUSY, "full" },
		{ ERR_BUSY, QUIPU_ERR_BUSY, "busy" },
		{ ERR_LOCKED, QUIPU_ERR_BUSY, "busy" },
		{ ERR_VERSION, QUIPU_ERR_VERSION, "version" },
		{ ERR_UNAVAILABLE, QUIPU_ERR_NETWORK, "network" },
		{ ERR_TIMEOUT, QUIPU_ERR_TIMEOUT, "timeout" },
		{ ERR_PROTOCOL, QUIPU_ERR_SERVER, "protocol" },
		{ ERR_CHECKSUM, QUIPU_ERR_VERIFY, "verification" },
		{ ERR_SIGNATURE, QUIPU_ERR_VERIFY, "verification" },
		{ ERR_IDENTITY, QUIPU_ERR_VERIFY, "verification" },
		{ ERR_NOSPACE, QUIPU_ERR_STORAGE, "disk-full" },
	};
	size_t i;

	for (i = 0; i < sizeof table / sizeof table[0]; i++)
		if (table[i].internal == e->code)
			return runtime_fail(error, table[i].code, table[i].name, "%s", e->msg);
	return runtime_fail(error, QUIPU_ERR_STORAGE, "store", "%s", e->msg);
}

/* ---- Results ----------------------------------------------------------------------------- */

/* A result is a list of allocations. The application holds the data of the first one. */
struct block {
	struct block *next;
	size_t size;
	max_align_t data[];
};

void *result_new(size_t size)
{
	struct block *b = xcalloc(1, sizeof *b + size);

	b->size = size;
	return b->data;
}

void *result_alloc(void *result, size_t size)
{
	struct block *first = container_of(result, struct block, data);
	struct block *b = container_of(result_new(size), struct block, data);

	b->next = first->next;
	first->next = b;
	return b->data;
}

void *result_copy(void *result, const void *p, size_t n)
{
	void *copy = result_alloc(result, n + 1);

	return n ? memcpy(copy, p, n) : copy;
}

void *runtime_alloc(struct quipu *q, size_t size)
{
	return result_alloc(q->runtime, size);
}

char *result_string(const char *s)
{
	return memcpy(result_new(strlen(s) + 1), s, strlen(s));
}

void quipu_free(void *result)
{
	struct block *b = result ? container_of(result, struct block, data) : NULL, *next;

	for (; b; b = next) {
		next = b->next;
		prim_wipe(b->data, b->size);
		free(b);
	}
}

/* ---- JSON values ------------------------------------------------------------------------- */

json_t *json_bytes(const void *p, size_t n)
{
	struct buf b = BUF_INIT;
	json_t *value;

	base64url_put(&b, p, n);
	value = json_stringn(b.len ? (const char *)b.data : "", b.len);
	prim_wipe_buf(&b);
	return value;
}

bool json_get_buf(const json_t *value, struct buf *out)
{
	return json_is_string(value) &&
	       base64url_get(out, json_string_value(value), json_string_length(value));
}

bool json_get_bytes(const json_t *value, void *out, size_t n)
{
	struct buf b = BUF_INIT;
	bool ok = json_get_buf(value, &b) && b.len == n;

	if (ok && n)
		memcpy(out, b.data, n);
	prim_wipe_buf(&b);
	return ok;
}

json_t *json_id(uint64_t id)
{
	return json_sprintf("%016" PRIx64, id);
}

bool runtime_parse_id(const char *text, uint64_t *id)
{
	if (!text || strlen(text) != 16 || strspn(text, "0123456789abcdefABCDEF") != 16)
		return false;
	*id = strtoull(text, NULL, 16);
	return *id != 0;
}

/* Fuzzes the WebSocket frame reader (RFC 6455). The first byte selects the client or server role
 * and a chunk size, and the rest is the stream. Reading it at once and in chunks must give the
 * same messages and close code, and the buffers must stay within the size limit. */
#include "base/assert.h"
#include "base/proto/wsframe.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { MESSAGE_MAX = 4096 };

static void feed(const uint8_t *data, size_t size, bool server, size_t chunk_size, struct buf *log)
{
	struct ws_message m;
	struct ws_reader r;
	const char *reason;
	unsigned code;
	size_t at, len;
	int rv = 0;

	ws_reader_init(&r, server, MESSAGE_MAX);
	for (at = 0; at < size && rv >= 0; at += len) {
		uint8_t *copy, *p;
		size_t n;

		len = size - at < chunk_size ? size - at : chunk_size;
		p = copy = malloc(len);
		AN(p);
		memcpy(p, data + at, len);
		n = len;
		while ((rv = ws_read(&r, &p, &n, &m, &code, &reason)) > 0) {
			AN(m.n <= MESSAGE_MAX);
			AN(m.op != WS_TEXT || utf8_valid(m.p, m.n));
			buf_u8(log, (uint8_t)m.op);
			buf_u32(log, m.code);
			buf_lv(log, m.p, m.n);
		}
		AN(rv < 0 || (n == 0 && p == copy + len));
		AN(r.message.len <= MESSAGE_MAX);
		AN(r.part.len <= MESSAGE_MAX + WS_HEADER_MAX);
		free(copy);
	}
	if (rv < 0) {
		AN(code == 1002 || code == 1007 || code == 1009);
		buf_u8(log, 0xff);
		buf_u32(log, code);
	}
	ws_reader_release(&r);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct buf at_once = BUF_INIT, chunked = BUF_INIT;

	if (size < 2)
		return 0;
	feed(data + 1, size - 1, data[0] & 1, size, &at_once);
	feed(data + 1, size - 1, data[0] & 1, 1u + (data[0] >> 1), &chunked);
	AN(at_once.len == chunked.len &&
	   (at_once.len == 0 || memcmp(at_once.data, chunked.data, at_once.len) == 0));
	buf_release(&at_once);
	buf_release(&chunked);
	return 0;
}

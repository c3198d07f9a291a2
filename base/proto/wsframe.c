/* Reads and writes WebSocket frames (RFC 6455).
 *
 * The reader parses a header, waits for the complete frame, and unmasks it in place. A frame is
 * copied only if it spans several reads. Control frames and unfragmented messages are returned
 * directly; fragments are reassembled in a buffer. */
#include "base/assert.h"
#include "base/bytes.h"
#include "base/codec/base64.h"
#include "base/crypto/hash.h"
#include "base/proto/wsframe.h"

#define FIN 0x80
#define RESERVED 0x70
#define MASKED 0x80
#define SHORT_MAX 125 /* Largest payload that needs no extended length field. */

struct header {
	enum ws_op op;
	bool fin;
	unsigned size; /* Header size in bytes. */
	uint64_t n;    /* Payload size in bytes. */
	uint8_t mask[4];
};

static unsigned header_size(uint8_t second)
{
	unsigned n = second & 0x7f;

	return 2 + (n == 126 ? 2 : n == 127 ? 8 : 0) + (second & MASKED ? 4 : 0);
}

static uint64_t read_big_endian(const uint8_t *p, unsigned n)
{
	uint64_t v = 0;

	while (n--)
		v = v << 8 | *p++;
	return v;
}

static int protocol_error(struct ws_reader *r, unsigned *code, const char **reason, unsigned c,
			  const char *text)
{
	r->closed = true;
	*code = c;
	*reason = text;
	return -1;
}

/* Returns 1 for a complete header, 0 if more input is needed, or -1 on a protocol error. The
 * first two bytes are validated as soon as they arrive. */
static int parse_header(struct ws_reader *r, const uint8_t *p, size_t n, struct header *h,
			unsigned *code, const char **reason)
{
	if (n < 2)
		return 0;
	h->fin = p[0] & FIN;
	h->op = (enum ws_op)(p[0] & 0x0f);
	h->size = header_size(p[1]);
	if (p[0] & RESERVED)
		return protocol_error(r, code, reason, 1002, "reserved bit is set");
	if (!!(p[1] & MASKED) != r->masked)
		return protocol_error(r, code, reason, 1002,
				      r->masked ? "client frame is not masked" :
						  "server frame is masked");
	switch (h->op) {
	case WS_CONT:
		if (!r->op)
			return protocol_error(r, code, reason, 1002,
					      "unexpected continuation frame");
		break;
	case WS_TEXT:
	case WS_BINARY:
		if (r->op)
			return protocol_error(r, code, reason, 1002,
					      "expected a continuation frame");
		break;
	case WS_CLOSE:
	case WS_PING:
	case WS_PONG:
		if (!h->fin || (p[1] & 0x7f) > WS_CONTROL_MAX)
			return protocol_error(r, code, reason, 1002,
					      "control frame is fragmented or too long");
		break;
	default:
		return protocol_error(r, code, reason, 1002, "reserved opcode");
	}
	if (n < h->size)
		return 0;
	h->n = p[1] & 0x7f;
	if (h->n == 126) {
		h->n = read_big_endian(p + 2, 2);
		if (h->n <= SHORT_MAX)
			return protocol_error(r, code, reason, 1002,
					      "invalid payload length encoding");
	} else if (h->n == 127) {
		h->n = read_big_endian(p + 2, 8);
		if (h->n <= UINT16_MAX || h->n >> 63)
			return protocol_error(r, code, reason, 1002,
					      "invalid payload length encoding");
	}
	if (h->op < WS_CLOSE && h->n > r->message_max - r->message.len)
		return protocol_error(r, code, reason, 1009, "message too large");
	if (r->masked)
		memcpy(h->mask, p + h->size - 4, 4);
	return 1;
}

/* Applies the mask eight bytes at a time, which the compiler can vectorize. */
static void mask_copy(uint8_t *to, const uint8_t *from, size_t n, const uint8_t mask[4])
{
	uint64_t m = get_u32(mask) * 0x100000001ull;
	size_t i;

	for (i = 0; i + 8 <= n; i += 8)
		put_u64(to + i, get_u64(from + i) ^ m);
	for (; i < n; i++)
		to[i] = from[i] ^ mask[i & 3];
}

void ws_reader_init(struct ws_reader *r, bool server, uint32_t message_max)
{
	memset(r, 0, sizeof *r);
	r->masked = server;
	r->message_max = message_max;
}

void ws_reader_release(struct ws_reader *r)
{
	buf_release(&r->part);
	buf_release(&r->message);
}

/* Returns true if a close frame may carry this code (RFC 6455, section 7.4, and the IANA
 * registry). */
static bool close_code_ok(unsigned c)
{
	return (c >= 1000 && c <= 1003) || (c >= 1007 && c <= 1014) || (c >= 3000 && c <= 4999);
}

static int handle_control_frame(struct ws_reader *r, struct ws_message *m, unsigned *code,
				const char **reason)
{
	if (m->op != WS_CLOSE)
		return 1;
	r->closed = true;
	m->code = 1005;
	if (m->n == 0)
		return 1;
	if (m->n == 1)
		return protocol_error(r, code, reason, 1002, "truncated close code");
	m->code = (unsigned)read_big_endian(m->p, 2);
	m->p += 2;
	m->n -= 2;
	if (!close_code_ok(m->code))
		return protocol_error(r, code, reason, 1002, "invalid close code");
	if (!utf8_valid(m->p, m->n))
		return protocol_error(r, code, reason, 1007, "close reason is not UTF-8");
	return 1;
}

/* Handles the complete, unmasked frame in `m`. Returns 1 for a complete message, 0 for a
 * non-final fragment, or -1 on a protocol error. */
static int handle_frame(struct ws_reader *r, const struct header *h, struct ws_message *m,
			unsigned *code, const char **reason)
{
	enum ws_op op = h->op == WS_CONT ? (enum ws_op)r->op : h->op;

	m->op = op;
	m->code = 0;
	if (h->op >= WS_CLOSE)
		return handle_control_frame(r, m, code, reason);
	if (op == WS_TEXT) {
		if (!utf8_feed(&r->utf8, m->p, m->n) || (h->fin && r->utf8.need))
			return protocol_error(r, code, reason, 1007, "text is not UTF-8");
	}
	if (h->op == WS_CONT || !h->fin) {
		buf_put(&r->message, m->p, m->n);
		r->op = (uint8_t)op;
	}
	if (!h->fin)
		return 0;
	if (h->op == WS_CONT) {
		m->p = r->message.data;
		m->n = r->message.len;
		r->message.len = 0; /* The next ws_read() frees the buffer. */
		r->op = 0;
	}
	return 1;
}

/* Moves input into the partial frame until it holds target_len bytes or the input ends. */
static void fill_partial_frame(struct ws_reader *r, uint8_t **p, size_t *n, size_t target_len)
{
	size_t take = target_len > r->part.len ? target_len - r->part.len : 0;

	if (take > *n)
		take = *n;
	buf_put(&r->part, *p, take);
	*p += take;
	*n -= take;
}

int ws_read(struct ws_reader *r, uint8_t **p, size_t *n, struct ws_message *m, unsigned *code,
	    const char **reason)
{
	struct header h;
	uint8_t *at;
	int rv;

	if (!r->part.len)
		buf_release(&r->part);
	if (!r->op)
		buf_release(&r->message);
	while (!r->closed && *n) {
		if (!r->part.len) {
			rv = parse_header(r, *p, *n, &h, code, reason);
			if (rv < 0)
				return rv;
			if (rv == 0 || *n - h.size < h.n) {
				buf_put(&r->part, *p, *n);
				break;
			}
			at = *p + h.size;
			*p = at + h.n;
			*n -= h.size + (size_t)h.n;
		} else {
			/* Complete the header first, because it gives the payload length. */
			fill_partial_frame(r, p, n, 2);
			if (r->part.len >= 2)
				fill_partial_frame(r, p, n, header_size(r->part.data[1]));
			rv = parse_header(r, r->part.data, r->part.len, &h, code, reason);
			if (rv < 0)
				return rv;
			if (rv == 0)
				break;
			fill_partial_frame(r, p, n, h.size + (size_t)h.n);
			if (r->part.len < h.size + h.n)
				break;
			at = r->part.data + h.size;
			r->part.len = 0; /* The next ws_read() frees the buffer. */
		}
		if (r->masked)
			mask_copy(at, at, (size_t)h.n, h.mask);
		m->p = at;
		m->n = (size_t)h.n;
		rv = handle_frame(r, &h, m, code, reason);
		if (rv)
			return rv;
	}
	*p += *n;
	*n = 0;
	return 0;
}

/* ---- Writing frames ---------------------------------------------------------------------- */

static unsigned write_header(uint8_t *p, enum ws_op op, size_t n, uint8_t masked)
{
	unsigned i, length_bytes = n <= SHORT_MAX ? 0 : n <= UINT16_MAX ? 2 : 8;

	p[0] = (uint8_t)(FIN | op);
	p[1] = (uint8_t)(masked | (length_bytes == 0 ? n : length_bytes == 2 ? 126 : 127));
	for (i = 0; i < length_bytes; i++)
		p[2 + i] = (uint8_t)((uint64_t)n >> 8 * (length_bytes - 1 - i));
	return 2 + length_bytes;
}

#define RESERVED_HEADER_SIZE 4u /* Header size for a payload of 126 to 65,535 bytes. */

size_t ws_begin(struct buf *out)
{
	size_t at = out->len;

	buf_extend(out, RESERVED_HEADER_SIZE);
	return at;
}

void ws_end(struct buf *out, size_t at, enum ws_op op)
{
	size_t n = out->len - at - RESERVED_HEADER_SIZE;
	uint8_t header[WS_HEADER_MAX];
	unsigned size = write_header(header, op, n, 0);

	if (size > RESERVED_HEADER_SIZE)
		buf_extend(out, size - RESERVED_HEADER_SIZE);
	if (size != RESERVED_HEADER_SIZE)
		memmove(out->data + at + size, out->data + at + RESERVED_HEADER_SIZE, n);
	memcpy(out->data + at, header, size);
	out->len = at + size + n;
}

void ws_frame(struct buf *out, enum ws_op op, const void *p, size_t n, const uint8_t mask[4])
{
	uint8_t *o = buf_reserve(out, WS_HEADER_MAX + n);
	unsigned size = write_header(o, op, n, mask ? MASKED : 0);

	AN(op < WS_CLOSE || n <= WS_CONTROL_MAX);
	if (mask) {
		memcpy(o + size, mask, 4);
		size += 4;
		mask_copy(o + size, p, n, mask);
	} else if (n) {
		memcpy(o + size, p, n);
	}
	out->len += size + n;
}

void ws_close_frame(struct buf *out, unsigned code, const char *reason, const uint8_t mask[4])
{
	uint8_t p[WS_CONTROL_MAX];
	size_t n = reason ? strlen(reason) : 0;

	if (code == 0 || code == 1005) { /* 1005 means "no code" and must not be sent. */
		ws_frame(out, WS_CLOSE, NULL, 0, mask);
		return;
	}
	if (n > sizeof p - 2)
		n = sizeof p - 2;
	while (n && !utf8_valid(reason, n)) /* Truncate at a character boundary. */
		n--;
	p[0] = (uint8_t)(code >> 8);
	p[1] = (uint8_t)code;
	if (n)
		memcpy(p + 2, reason, n);
	ws_frame(out, WS_CLOSE, p, n + 2, mask);
}

void ws_accept(const char *key, size_t n, char out[29])
{
	static const char guid[] = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
	const struct hash_part parts[] = { { key, n }, { guid, sizeof guid - 1 } };
	uint8_t digest[SHA1_LEN];
	struct buf b = BUF_INIT;

	sha1_parts(parts, 2, digest);
	base64_put(&b, digest, sizeof digest);
	AN(b.len == 28);
	memcpy(out, b.data, 28);
	out[28] = 0;
	buf_release(&b);
}

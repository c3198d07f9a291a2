/* Encodes and decodes the handshake frames and the message framing of peer connections. */
#include "consensus/transport/peer_impl.h"
#include "base/bytes.h"
#include "base/cursor.h"

#define FLAG_JOINED 1u
#define FLAG_WORKER 2u

[[gnu::nonstring]] static const char magic_hello[4] = "QPLK", magic_rejection[4] = "QPNO",
				     magic_disk[4] = "QPND", magic_welcome[4] = "QPOK";

void peer_hello_put(struct buf *out, const struct peer_hello *h)
{
	buf_u32(out, PEER_HELLO_LEN);
	buf_put(out, magic_hello, sizeof magic_hello);
	buf_u16(out, h->version);
	buf_u16(out, (h->joined ? FLAG_JOINED : 0) | (h->worker ? FLAG_WORKER : 0));
	buf_put(out, h->cluster_id, sizeof h->cluster_id);
	buf_u64(out, h->from);
	buf_u64(out, h->to);
	buf_u64(out, h->boot);
	buf_put(out, h->disk_id, sizeof h->disk_id);
	buf_u64(out, h->bootstrap_nodes);
	buf_u32(out, h->shards);
	buf_u64(out, h->restore_id);
}

void peer_rejection_put(struct buf *out, bool for_disk, const char *reason)
{
	size_t n = strnlen(reason, PEER_REJECTION_MAX);

	buf_u32(out, (uint32_t)(sizeof magic_rejection + n));
	buf_put(out, for_disk ? magic_disk : magic_rejection, sizeof magic_rejection);
	buf_put(out, reason, n);
}

void peer_welcome_put(struct buf *out)
{
	buf_u32(out, sizeof magic_welcome);
	buf_put(out, magic_welcome, sizeof magic_welcome);
}

bool peer_is_welcome(const uint8_t *p, size_t n)
{
	return n == sizeof magic_welcome && !memcmp(p, magic_welcome, n);
}

static int decode_rejection(struct cursor *c, struct err *e)
{
	char text[PEER_REJECTION_MAX + 1];
	size_t n = cursor_left(c);

	if (n > PEER_REJECTION_MAX)
		return err_set(e, ERR_PROTOCOL, "the peer's rejection is too long (%zu bytes)", n);
	cursor_printable(c, text, sizeof text);
	return err_set(e, ERR_PERM, "rejected by the peer: %s", text);
}

int peer_hello_get(struct peer_hello *h, const uint8_t *p, size_t n, struct err *e)
{
	struct cursor c = cursor_of(p, n);
	const uint8_t *magic = cursor_bytes(&c, 4);
	uint32_t flags;

	memset(h, 0, sizeof *h);
	if (magic && memcmp(magic, magic_disk, 4) == 0)
		h->disk_rejected = true;
	if (magic && (h->disk_rejected || memcmp(magic, magic_rejection, 4) == 0))
		return decode_rejection(&c, e);
	if (!magic || memcmp(magic, magic_hello, 4) != 0)
		return err_set(e, ERR_PROTOCOL, "the connection did not start with a peer hello");
	h->version = cursor_u16(&c);
	/* Check the version first, because it determines the rest of the layout. */
	if (!c.bad && h->version != PEER_VERSION)
		return err_set(e, ERR_VERSION, "unsupported peer protocol version %u (expected %u)",
			       h->version, PEER_VERSION);
	flags = cursor_u16(&c);
	cursor_copy(&c, h->cluster_id, sizeof h->cluster_id);
	h->from = cursor_u64(&c);
	h->to = cursor_u64(&c);
	h->boot = cursor_u64(&c);
	cursor_copy(&c, h->disk_id, sizeof h->disk_id);
	h->bootstrap_nodes = cursor_u64(&c);
	h->shards = cursor_u32(&c);
	h->restore_id = cursor_u64(&c);
	h->joined = flags & FLAG_JOINED;
	h->worker = flags & FLAG_WORKER;
	if (!cursor_done(&c) || flags & ~(FLAG_JOINED | FLAG_WORKER))
		return err_set(e, ERR_PROTOCOL, "malformed peer hello");
	return 0;
}

int peer_frame_next(const uint8_t *p, size_t n, size_t max, const uint8_t **msg, size_t *len,
		    size_t *used)
{
	uint32_t l;

	if (n < PEER_FRAME_HEADER)
		return ERR_AGAIN;
	l = get_u32(p);
	if (l > max)
		return ERR_TOO_LARGE;
	if (n - PEER_FRAME_HEADER < l)
		return ERR_AGAIN;
	*msg = p + PEER_FRAME_HEADER;
	*len = l;
	*used = PEER_FRAME_HEADER + (size_t)l;
	return 0;
}

/* Converts log records to `deliver` frames, and encodes the per-device keys of a send. */
#include "base/bytes.h"
#include "base/cursor.h"
#include "base/proto/message_class.h"
#include "base/server/logf.h"
#include "gateway/messaging/deliver.h"
#include "services/chat/group.h"

#include <inttypes.h>

size_t deliver_encode_headers(struct buf *out, const struct wire *send, enum wire_field keys,
			      enum wire_field list)
{
	size_t start = out->len, count;
	struct wire_iter it;
	struct wire_key key;

	/* Without headers, a device that is linked later would take the copy for plain text. */
	if (!wire_has(send, keys) && !wire_has(send, W_KEYS))
		return 0;
	buf_varint(out, wire_u(send, list));
	count = out->len;
	buf_u8(out, 0);
	if (!wire_has(send, keys))
		return out->len - start;
	wire_iter_init(&it, send, keys);
	while (wire_iter_key(&it, &key)) {
		out->data[count]++;
		buf_varint(out, key.device);
		buf_u8(out, key.kind);
		buf_lv(out, key.bytes.p, key.bytes.n);
	}
	return out->len - start;
}

/* Adds the key of `device` from the record's headers, or sets DELIVER_NO_KEY. */
static void fill_key(struct wire *w, const struct record *r, uint32_t device, struct buf *keys)
{
	struct cursor c = cursor_of(r->headers, r->headers_len);
	uint64_t list = cursor_varint(&c);
	unsigned n = cursor_u8(&c);

	buf_clear(keys);
	while (n-- && !c.bad) {
		uint64_t key_device = cursor_varint(&c);
		struct wire_key key = { .device = device, .kind = cursor_u8(&c) };
		size_t len;

		key.bytes.p = cursor_lv(&c, WIRE_KEY_BYTES_MAX, &len);
		key.bytes.n = (uint32_t)len;
		if (key_device != device || c.bad || (key.kind != 1 && key.kind != 2))
			continue;
		wire_make_key(keys, &key);
		wire_put(w, W_KEY, keys->data, keys->len);
		break;
	}
	if (list <= UINT32_MAX)
		wire_set(w, W_LIST, list);
	if (!wire_has(w, W_KEY))
		w->u[W_FLAGS] |= DELIVER_NO_KEY;
}

static bool is_expired(const struct record *r, uint64_t expiry_ms)
{
	return r->ttl && expiry_ms > r->time_ms + r->ttl * 1000ull;
}

static uint64_t original_time_ms(const struct record *r)
{
	if (!r->part || r->headers_len < sizeof(uint64_t))
		return r->time_ms;
	return get_u64(r->headers + r->headers_len - sizeof(uint64_t));
}

static void fill_fields(struct wire *w, const struct record *r, uint32_t device, uint64_t expiry_ms,
			struct buf *keys)
{
	uint64_t group;

	wire_start(w, WIRE_DELIVER);
	wire_set(w, W_N, r->n);
	wire_set(w, W_FROM, r->sender);
	wire_set(w, W_DEV, r->device);
	wire_set(w, W_SEQ, r->seq);
	wire_put(w, W_MID, r->mid, 16);
	wire_set(w, W_LAMPORT, r->flags & RECORD_HAS_SOURCE ? r->source_lamport : r->lamport);
	wire_set(w, W_STAMP, r->lamport);
	wire_set(w, W_TIME, original_time_ms(r));
	wire_set(w, W_CLASS, r->cls);
	wire_set(w, W_FLAGS, r->msg_flags);
	group = chat_headers_group(r->headers, r->headers_len);
	if (group)
		wire_set(w, W_GROUP, group);
	if (r->msg_flags & DELIVER_POINTER)
		wire_set(w, W_OFFSET, r->source_offset);
	if (r->ttl)
		wire_set(w, W_TTL, r->ttl);
	if (r->flags & RECORD_REDACTED || is_expired(r, expiry_ms)) {
		w->u[W_FLAGS] |= DELIVER_GONE;
		wire_puts(w, W_KIND, r->flags & RECORD_REDACTED ? "erased" : "expired");
		return;
	}
	if (r->payload_len)
		wire_put(w, W_BODY, r->payload, r->payload_len);
	if (group && r->cls == CLASS_EVENT)
		wire_puts(w, W_KIND, "group-changed");
	else if (r->cls == CLASS_EVENT) /* a server event, whose headers hold its kind */
		wire_put(w, W_KIND, r->headers, r->headers_len);
	else if (r->headers_len && !group)
		fill_key(w, r, device, keys);
}

void deliver_build_frame(struct wire *w, const struct record *r, uint32_t device,
			 uint64_t expiry_ms, struct buf *keys)
{
	fill_fields(w, r, device, expiry_ms, keys);
	if (wire_is_valid(w))
		return;
	log_event(LOG_ERROR, "encode_failed", "account=%016" PRIx64 " frame=deliver n=%" PRIu64,
		  r->key, r->n);
	wire_start(w, WIRE_DELIVER);
	wire_set(w, W_N, r->n);
	wire_set(w, W_FLAGS, DELIVER_GONE);
	wire_puts(w, W_KIND, "invalid");
}

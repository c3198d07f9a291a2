/* What all implementations of a device's store share: the encodings of its values, the copying of
 * envelopes, and the effect of each operation on the counters. */
#include "client/store/store.h"
#include "base/alloc.h"
#include "base/minmax.h"
#include "base/proto/send_lane.h"
#include "base/proto/wire.h"

#include <stdlib.h>

#define TABLE "client/store/store.tbl"
#include "base/codec/schema_define.inc"

static struct bytes append(uint8_t **next, struct bytes from)
{
	uint8_t *to = *next;

	if (from.len)
		memcpy(to, from.data, from.len);
	*next += from.len;
	return bytes_of(to, from.len);
}

void client_out_envelope_copy(struct client_out_envelope *to,
			      const struct client_out_envelope *from)
{
	uint8_t *next;

	*to = *from;
	if (!from->body.data)
		return;
	next = xmalloc(client_out_envelope_size(from) + 1);
	to->body = append(&next, from->body);
	to->keys = append(&next, from->keys);
	to->own_keys = append(&next, from->own_keys);
}

void client_out_envelope_release(struct client_out_envelope *p)
{
	free((void *)(uintptr_t)p->body.data);
	memset(p, 0, sizeof *p);
}

static void advance_clock(struct client_meta *m, uint64_t observed)
{
	/* As in the engine, ignore values that would exceed the range of the wire format. */
	if (observed && observed >= m->lamport && observed < WIRE_U_MAX)
		m->lamport = observed + 1;
}

void client_meta_on_put(struct client_meta *m, const struct client_entry *entry)
{
	m->id = max_u64(m->id, entry->id);
	if (seq_counter(entry->seq) > m->counter) {
		m->counter = seq_counter(entry->seq);
		m->probe_due = false;
	}
}

void client_meta_on_settle(struct client_meta *m, const struct client_settled *d)
{
	advance_clock(m, max_u64(d->lamport, d->stamp));
}

void client_meta_on_record(struct client_meta *m, const struct client_record *r)
{
	advance_clock(m, max_u64(r->lamport, r->stamp));
	/* A record whose decryption was deferred may be behind the cursor. */
	m->cursor = max_u64(m->cursor, r->n);
}

/* Copies of a group's records (group.h): in the home shard what still has to be told,
 * in the members' shards what was. */
#include "base/assert.h"
#include "base/proto/group_change.h"
#include "services/chat/group.h"
#include "services/account/quota_fsm.h"

/* ---- the home's side ------------------------------------------------------------- */

static uint8_t *fanout_row(struct machine *m)
{
	uint32_t len;

	return row_get(m->store, T_FANOUT, "mark", 4, &len);
}

void machine_fanout_due(struct machine *m, uint64_t offset)
{
	uint8_t *row = fanout_row(m);

	if (!row)
		row = row_put(m->store, T_FANOUT, "mark", 4, FANOUT_ROW);
	/* Nobody has to read through what lies between. */
	if (get_u64(row + F_MARK) == get_u64(row + F_END))
		put_u64(row + F_MARK, offset);
	put_u64(row + F_END, offset + 1);
	row_dirty(m->store, row);
	m->fanout = true;
}

int machine_apply_mark(struct machine *m, const struct cmd *c)
{
	uint8_t *row = fanout_row(m);
	uint64_t offset;

	if (!chat_mark_get(&offset, c) || !row || offset > get_u64(row + F_END))
		return ST_BAD_REQUEST;
	if (offset > get_u64(row + F_MARK)) {
		put_u64(row + F_MARK, offset);
		row_dirty(m->store, row);
	}
	return ST_OK;
}

bool machine_fanout(struct machine *m, uint64_t *mark, uint64_t *end)
{
	const uint8_t *row = fanout_row(m);

	*mark = row ? get_u64(row + F_MARK) : 0;
	*end = row ? get_u64(row + F_END) : 0;
	return *mark < *end;
}

/* Whoever encrypts for the account's groups must hear of it. */
struct record *machine_groups_tell(struct machine *m, uint64_t account, uint32_t list)
{
	uint64_t key = __builtin_bswap64(account);
	uint32_t len;
	struct record *rec = &m->recs[m->n_recs];

	if (!row_get(m->store, T_GROUPS_OF, &key, 8, &len))
		return NULL;
	*rec = (struct record){
		.kind = RECORD_DIRECTORY,
		.cls = CHAT_CLASS_EVENT,
		.msg_flags = CHAT_FLAG_LOST,
		.offset = store_meta(m->store)->next_offset + m->n_recs,
		.time_ms = m->time_ms,
		.lamport = machine_clock(m) + 1,
		.key = account,
		.sender = account,
		.after = list,
	}; /* no payload, so there is nothing that a nonce had to hide */
	m->n_recs++;
	machine_fanout_due(m, rec->offset);
	return rec;
}

unsigned machine_groups_of(struct machine *m, uint64_t account, uint64_t *groups)
{
	uint64_t key = __builtin_bswap64(account);
	uint32_t len = 0, i;
	const uint8_t *row = row_get(m->store, T_GROUPS_OF, &key, 8, &len);

	for (i = 0; i < len / 8; i++)
		groups[i] = get_u64(row + 8 * i) | CHAT_ID; /* ignored groups lack the bit */
	return i;
}

/* ---- the members' side ------------------------------------------------------------- */

/* Appends one member's copy. A mailbox never stops a group. If it is full, an accepted group's
 * record becomes a pointer to the first append, and a pending invitation's is dropped. */
static int copy_one(struct machine *m, const struct group_delivery *d, const uint8_t nonce[16],
		    struct err *e)
{
	const struct chat_copy *k = d->copy;
	enum send_limit limit = class_is_visible(k->cls) ? SEND_LIMIT_INVITATION :
							   SEND_LIMIT_INVITATION_QUIET;
	uint64_t account = d->account, inviter;
	uint64_t clock = machine_clock(m), n;
	enum mailbox_pool pool;
	struct record *rec;
	bool full;
	int rv;

	if (!invitation_filter(m, d, &inviter))
		return 0;
	pool = inviter ? non_contact_pool(k->cls) : POOL_GROUPS;
	rv = mailbox_check(m, account, pool, &full, e);
	if (!rv && !full && !inviter)
		rv = mailbox_check(m, account, POOL_CONTACTS, &full, e);
	if (rv)
		return rv;
	if (inviter && (full || send_limit_take(m, limit, account, inviter, k->body_len)))
		return 0;
	n = mailbox_append(m, account, pool, full ? 0 : k->body_len);
	rec = &m->recs[m->n_recs];
	*rec = (struct record){
		.kind = k->kind,
		.flags = RECORD_HAS_ORIGIN,
		.cls = k->cls,
		.part = 1,
		.msg_flags = k->flags | (account == k->sender ? CHAT_FLAG_OWN : 0) |
			     (full ? CHAT_FLAG_POINTER : 0) | (inviter ? CONTACT_REQUEST : 0),
		.ttl = k->ttl,
		.offset = store_meta(m->store)->next_offset + m->n_recs,
		.time_ms = m->time_ms,
		.lamport = (clock > k->lamport ? clock : k->lamport) + 1,
		.key = account,
		.n = n,
		.sender = k->sender,
		.device = k->device,
		.seq = k->seq,
		.after = k->after,
		.origin_shard = k->source,
		.origin_offset = k->offset,
		.origin_lamport = k->lamport,
		.headers = k->headers,
		.headers_len = k->headers_len,
		.payload = full ? NULL : k->body,
		.payload_len = full ? 0 : k->body_len,
	};
	memcpy(rec->mid, k->mid, 16);
	memcpy(rec->nonce, nonce, 16);
	m->n_recs++;
	return 0;
}

/* What was copied from the copy's shard before.  In a history that goes on from an
 * earlier point (decisions 16 and 19), the source has other records at offsets that were
 * told already: nothing is known of those.  Its mark stands before them, so some copies
 * come twice, and none is taken for another one.  false: a copy of the past. */
static bool fanin(struct machine *m, const struct chat_copy *k, struct chat_place *at)
{
	uint32_t key = __builtin_bswap32(k->source), len;
	const uint8_t *row = row_get(m->store, T_FANIN, &key, 4, &len);

	*at = (struct chat_place){ 0, 0 };
	if (row && get_u64(row + FI_EPOCH) == k->epoch)
		*at = (struct chat_place){ get_u64(row + FI_OFFSET), get_u64(row + FI_MEMBER) };
	return !row || get_u64(row + FI_EPOCH) <= k->epoch;
}

static void fanin_raise(struct machine *m, const struct chat_copy *k, uint64_t member)
{
	uint32_t key = __builtin_bswap32(k->source), len;
	uint8_t *row = row_get(m->store, T_FANIN, &key, 4, &len);

	if (!row)
		row = row_put(m->store, T_FANIN, &key, 4, FANIN_ROW);
	put_u64(row + FI_OFFSET, k->offset);
	put_u64(row + FI_MEMBER, member);
	put_u64(row + FI_EPOCH, k->epoch);
	row_dirty(m->store, row);
}

int machine_apply_copy(struct machine *m, const struct cmd *c, const uint8_t nonce[16],
		       struct err *e, int *st)
{
	struct chat_place at, place = { 0, 0 };
	struct chat_copy k;
	struct group_delivery d = { .group = c->account, .copy = &k };
	struct groupchange change;
	uint32_t i;
	int rv = 0;

	*st = ST_BAD_REQUEST;
	if (!chat_copy_get(&k, c))
		return 0;
	*st = ST_COPY_GAP;
	if (!fanin(m, &k, &at) || chat_before(at, k.prev))
		return 0;
	*st = ST_OK;
	if (m->n_recs + k.n_members > MACHINE_RECORDS_MAX)
		return err_set(e, ERR_FORMAT, "copies for %u members do not fit", k.n_members);
	if (k.cls == CHAT_CLASS_EVENT && !groupchange_decode(&change, k.body, k.body_len, NULL))
		d.change = &change;
	place.offset = k.offset;
	for (i = 0; i < k.n_members && !rv; i++) {
		uint64_t who = get_u64(k.members + 8 * i);

		place.member = chat_op(c) == CHAT_LOST ? who : who & ~CHAT_LEAVES;
		if (!chat_before(at, place)) /* a repetition */
			continue;
		if (chat_op(c) == CHAT_LOST) {
			rv = machine_group_lost(m, who, c->account, &k, nonce, e);
			continue;
		}
		d.account = place.member;
		d.leaves = who & CHAT_LEAVES;
		rv = copy_one(m, &d, nonce, e);
	}
	if (!rv && chat_before(at, place))
		fanin_raise(m, &k, place.member);
	return rv;
}

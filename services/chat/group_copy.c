/* The replicated state of group fan-out (group.h). The source shard tracks the range of records
 * that still have to be copied. The destination shard appends the copies to inboxes and
 * discards duplicates.
 *
 * Copies from one source shard arrive ordered by position: the source record's offset, then the
 * recipient's ID. The destination stores the last position that it applied, its high-water mark. */
#include "base/assert.h"
#include "base/proto/group_change.h"
#include "base/proto/message_class.h"
#include "services/chat/group.h"
#include "services/account/quota_fsm.h"
#include "services/events.h"

/* Returns the shard's only fan-out row, or NULL. The records at offsets from FANOUT_COMMITTED up
 * to, but excluding, FANOUT_END may still need copies. */
static uint8_t *fanout_row(struct fsm *m)
{
	uint32_t len;

	return row_get(m->store, T_FANOUT_POSITION, "mark", 4, &len);
}

void chat_schedule_fanout(struct fsm *m, uint64_t offset)
{
	uint8_t *row = fanout_row(m);

	if (!row)
		row = row_put(m->store, T_FANOUT_POSITION, "mark", 4, FANOUT_ROW);
	/* If nothing is pending, the consumer can skip ahead to this record. */
	if (get_u64(row + FANOUT_COMMITTED) == get_u64(row + FANOUT_END))
		put_u64(row + FANOUT_COMMITTED, offset);
	put_u64(row + FANOUT_END, offset + 1);
	row_dirty(m->store, row);
	m->events |= EVENT_FANOUT_DUE;
}

int chat_apply_fanout_offset(struct fsm *m, const struct cmd *c)
{
	uint8_t *row = fanout_row(m);
	uint64_t offset;

	if (!chat_fanout_offset_get(&offset, c) || !row || offset > get_u64(row + FANOUT_END))
		return ST_BAD_REQUEST;
	if (offset > get_u64(row + FANOUT_COMMITTED)) {
		put_u64(row + FANOUT_COMMITTED, offset);
		row_dirty(m->store, row);
	}
	return ST_OK;
}

bool chat_fanout_pending(struct fsm *m, uint64_t *committed, uint64_t *end)
{
	const uint8_t *row = fanout_row(m);

	*committed = row ? get_u64(row + FANOUT_COMMITTED) : 0;
	*end = row ? get_u64(row + FANOUT_END) : 0;
	return *committed < *end;
}

/* Appends a notice, which fan-out delivers to the account's groups. list_epoch is the version of
 * the account's new device list, or 0 if the account was erased; it travels in the `after` field.
 * Returns the record, or NULL if the account is in no group. */
struct record *chat_notify_groups(struct fsm *m, uint64_t account, uint32_t list_epoch)
{
	uint64_t key = __builtin_bswap64(account);
	uint32_t len;
	struct record *rec = &m->recs[m->n_recs];

	if (!row_get(m->store, T_ACCOUNT_GROUPS, &key, 8, &len))
		return NULL;
	*rec = (struct record){
		.kind = RECORD_DIRECTORY,
		.cls = CLASS_EVENT,
		.msg_flags = CHAT_FLAG_NOTICE,
		.offset = store_meta(m->store)->next_offset + m->n_recs,
		.time_ms = m->time_ms,
		.lamport = fsm_lamport(m) + 1,
		.key = account,
		.sender = account,
		.after = list_epoch,
	}; /* A record without a payload needs no nonce. */
	m->n_recs++;
	chat_schedule_fanout(m, rec->offset);
	return rec;
}

unsigned chat_account_groups(struct fsm *m, uint64_t account, uint64_t *groups)
{
	uint64_t key = __builtin_bswap64(account);
	uint32_t len = 0, i;
	const uint8_t *row = row_get(m->store, T_ACCOUNT_GROUPS, &key, 8, &len);

	for (i = 0; i < len / 8; i++)
		groups[i] = get_u64(row + 8 * i) | CHAT_GROUP_BIT; /* ignored groups lack the bit */
	return i;
}

/* Appends one member's copy. A member with too many unacknowledged records never blocks the
 * group: its copy becomes a pointer to the source record, or is dropped if the member has not
 * accepted the group.
 *
 * Unacknowledged records are counted in pools with separate limits (mailbox.c). `inviter` is
 * nonzero while the member has not accepted the group; the copy then counts as a message from
 * that non-contact. */
static int append_copy(struct fsm *m, const struct group_delivery *delivery,
		       const uint8_t nonce[16], struct err *e)
{
	const struct chat_copy *copy = delivery->copy;
	enum send_limit limit = class_is_visible(copy->cls) ? SEND_LIMIT_INVITATION :
							      SEND_LIMIT_INVITATION_QUIET;
	uint64_t account = delivery->account, inviter;
	uint64_t lamport_clock = fsm_lamport(m), inbox_seq;
	enum mailbox_pool pool;
	struct record *rec;
	bool full;
	int rv;

	if (!invitation_filter(m, delivery, &inviter))
		return 0;
	pool = inviter ? non_contact_pool(copy->cls) : POOL_GROUPS;
	rv = mailbox_check(m, account, pool, &full, e);
	if (!rv && !full && !inviter)
		rv = mailbox_check(m, account, POOL_CONTACTS, &full, e);
	if (rv)
		return rv;
	if (inviter && (full || send_limit_take(m, limit, account, inviter, copy->body_len)))
		return 0;
	inbox_seq = mailbox_append(m, account, pool, full ? 0 : copy->body_len);
	rec = &m->recs[m->n_recs];
	*rec = (struct record){
		.kind = copy->kind,
		.flags = RECORD_HAS_SOURCE,
		.cls = copy->cls,
		.part = 1, /* a copy, not the original */
		.msg_flags = copy->flags | (account == copy->sender ? CHAT_FLAG_OWN : 0) |
			     (full ? CHAT_FLAG_POINTER : 0) | (inviter ? CONTACT_REQUEST : 0),
		.ttl = copy->ttl,
		.offset = store_meta(m->store)->next_offset + m->n_recs,
		.time_ms = m->time_ms,
		.lamport = (lamport_clock > copy->lamport ? lamport_clock : copy->lamport) + 1,
		.key = account,
		.n = inbox_seq,
		.sender = copy->sender,
		.device = copy->device,
		.seq = copy->seq,
		.after = copy->after,
		.source_shard = copy->source,
		.source_offset = copy->offset,
		.source_lamport = copy->lamport,
		.headers = copy->headers,
		.headers_len = copy->headers_len,
		.payload = full ? NULL : copy->body,
		.payload_len = full ? 0 : copy->body_len,
	};
	memcpy(rec->mid, copy->mid, 16);
	memcpy(rec->nonce, nonce, 16);
	m->n_recs++;
	return 0;
}

/* Reads the position of the last copy from the same source shard. Returns false if `copy`
 * belongs to an older cluster epoch.
 *
 * After a restore or an unsafe recovery (docs/decisions, 0016 and 0019), the source reuses offsets
 * for different records. The position therefore restarts in each epoch, which can duplicate
 * copies but never drops one. */
static bool get_high_water_mark(struct fsm *m, const struct chat_copy *copy,
				struct chat_position *applied)
{
	uint32_t key = __builtin_bswap32(copy->source), len;
	const uint8_t *row = row_get(m->store, T_FANIN_POSITION, &key, 4, &len);

	*applied = (struct chat_position){ 0, 0 };
	if (row && get_u64(row + FI_EPOCH) == copy->epoch)
		*applied = (struct chat_position){ get_u64(row + FI_OFFSET),
						   get_u64(row + FI_MEMBER) };
	return !row || get_u64(row + FI_EPOCH) <= copy->epoch;
}

static void set_high_water_mark(struct fsm *m, const struct chat_copy *copy, uint64_t member)
{
	uint32_t key = __builtin_bswap32(copy->source), len;
	uint8_t *row = row_get(m->store, T_FANIN_POSITION, &key, 4, &len);

	if (!row)
		row = row_put(m->store, T_FANIN_POSITION, &key, 4, FANIN_ROW);
	put_u64(row + FI_OFFSET, copy->offset);
	put_u64(row + FI_MEMBER, member);
	put_u64(row + FI_EPOCH, copy->epoch);
	row_dirty(m->store, row);
}

/* Applies CHAT_COPY or CHAT_ACCOUNT_NOTICE to each recipient past the high-water mark. *st is
 * ST_COPY_GAP if the preceding command has not been applied or the cluster epoch is outdated; the
 * source then resends. Returns 0, or an error that fails the batch. */
int chat_apply_copy(struct fsm *m, const struct cmd *c, const uint8_t nonce[16], struct err *e,
		    int *st)
{
	struct chat_position applied, position = { 0, 0 };
	struct chat_copy copy;
	struct group_delivery delivery = { .group = c->account, .copy = &copy };
	struct groupchange change;
	uint32_t i;
	int rv = 0;

	*st = ST_BAD_REQUEST;
	if (!chat_copy_get(&copy, c))
		return 0;
	*st = ST_COPY_GAP;
	if (!get_high_water_mark(m, &copy, &applied) || chat_position_before(applied, copy.prev))
		return 0;
	*st = ST_OK;
	if (m->n_recs + copy.n_members > FSM_RECORDS_MAX)
		return err_set(e, ERR_FORMAT,
			       "cannot apply copies for %u members: the batch has too many records",
			       copy.n_members);
	if (copy.cls == CLASS_EVENT && !groupchange_decode(&change, copy.body, copy.body_len, NULL))
		delivery.change = &change;
	position.offset = copy.offset;
	for (i = 0; i < copy.n_members && !rv; i++) {
		uint64_t recipient = get_u64(copy.members + 8 * i);

		position.member = chat_op(c) == CHAT_ACCOUNT_NOTICE ? recipient :
								      recipient & ~CHAT_LEAVES;
		if (!chat_position_before(applied, position)) /* a duplicate */
			continue;
		if (chat_op(c) == CHAT_ACCOUNT_NOTICE) {
			rv = chat_group_apply_notice(m, recipient, c->account, &copy, nonce, e);
			continue;
		}
		delivery.account = position.member;
		delivery.leaves = recipient & CHAT_LEAVES;
		rv = append_copy(m, &delivery, nonce, e);
	}
	if (!rv && chat_position_before(applied, position))
		set_high_water_mark(m, &copy, position.member);
	return rv;
}

/* The replicated state of group fan-out (group.h). The source shard tracks the range of records
 * that still have to be copied. The destination shard appends the copies to inboxes and
 * discards duplicates (fanin.c). */
#include "base/assert.h"
#include "base/proto/group_change.h"
#include "base/proto/message_class.h"
#include "services/audit/consumer_fsm.h"
#include "services/chat/fanin.h"
#include "services/account/quota_fsm.h"
#include "services/events.h"

/* Returns the shard's only fan-out row, or NULL. The records at offsets from FANOUT_COMMITTED up
 * to, but excluding, FANOUT_END may still need copies. */
static uint8_t *fanout_row(struct fsm *m)
{
	uint32_t len;

	return row_get(m->store, T_FANOUT_POSITION, "position", 8, &len);
}

void chat_schedule_fanout(struct fsm *m, uint64_t offset)
{
	uint8_t *row = fanout_row(m);

	if (!row)
		row = row_put(m->store, T_FANOUT_POSITION, "position", 8, FANOUT_ROW);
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

static bool read_time(void *time_ms, const struct record *rec)
{
	*(uint64_t *)time_ms = rec->time_ms;
	return false;
}

/* After a move, the target's fan-out waits for this shard's backlog, so that must be short. */
bool chat_fanout_keeps_up(struct fsm *m, uint64_t lag_ms)
{
	uint64_t committed, end, oldest_ms = 0;
	struct err e;

	if (consumer_fsm_is_paused(m, "fanout"))
		return false;
	return !chat_fanout_pending(m, &committed, &end) ||
	       (!store_read(m->store, committed, 1, read_time, &oldest_ms, &e) &&
		oldest_ms + lag_ms >= m->time_ms);
}

bool chat_fanout_drained(struct fsm *m)
{
	uint64_t committed, end;

	return !chat_fanout_pending(m, &committed, &end) ||
	       committed >= fsm_transfer(m)->frozen_offset;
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

/* Allocates the inbox number of a member's copy, or sets *inbox_seq to 0 if the copy is dropped. A
 * member with too many unacknowledged records (*full) never blocks the group: its copy becomes a
 * pointer to the source record, or is dropped if the member has not accepted the group.
 *
 * Unacknowledged records are counted in pools with separate limits (mailbox.c). `inviter` is
 * nonzero while the member has not accepted the group; the copy then counts as a message from
 * that non-contact. */
static int admit_copy(struct fsm *m, const struct group_delivery *delivery, uint64_t inviter,
		      uint64_t *inbox_seq, bool *full, struct err *e)
{
	const struct chat_copy *copy = delivery->copy;
	enum send_limit limit = class_is_visible(copy->cls) ? SEND_LIMIT_INVITATION :
							      SEND_LIMIT_INVITATION_QUIET;
	enum mailbox_pool pool = inviter ? non_contact_pool(copy->cls) : POOL_GROUPS;
	uint64_t account = delivery->account;
	int rv;

	*full = false;
	*inbox_seq = inviter ? 0 : mailbox_try_append_copy(m, account, copy->body_len);
	if (*inbox_seq)
		return 0;
	rv = mailbox_check(m, account, pool, full, e);
	if (!rv && !*full && !inviter)
		rv = mailbox_check(m, account, POOL_CONTACTS, full, e);
	if (rv)
		return rv;
	if (inviter && (*full || send_limit_take(m, limit, account, inviter, copy->body_len)))
		return 0;
	*inbox_seq = mailbox_append(m, account, pool, *full ? 0 : copy->body_len);
	return 0;
}

static int append_copy(struct fsm *m, const struct group_delivery *delivery,
		       const uint8_t nonce[16], struct err *e)
{
	const struct chat_copy *copy = delivery->copy;
	uint64_t account = delivery->account, inviter;
	uint64_t lamport_clock = fsm_lamport(m), inbox_seq;
	struct record *rec;
	bool full;
	int rv;

	if (!invitation_filter(m, delivery, &inviter))
		return 0;
	rv = admit_copy(m, delivery, inviter, &inbox_seq, &full, e);
	if (rv || !inbox_seq)
		return rv;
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

/* Returns the ID of the i-th account or group to which the command is addressed. */
static uint64_t recipient_at(const struct chat_copy *copy, bool is_notice, uint32_t i)
{
	return get_u64(copy->members + 8 * i) & (is_notice ? UINT64_MAX : ~CHAT_LEAVES);
}

static bool owns_recipients(struct fsm *m, const struct chat_copy *copy, bool is_notice)
{
	for (uint32_t i = 0; i < copy->n_members; i++)
		if (!fsm_key_writable(m, recipient_at(copy, is_notice, i)))
			return false;
	return true;
}

/* Applies CHAT_COPY or CHAT_ACCOUNT_NOTICE to each recipient that has not received it. *st is
 * ST_MOVED if a recipient's slot is frozen or has moved, and ST_COPY_GAP if the preceding command
 * has not been applied or the cluster epoch is outdated. In both cases nothing changes, and the
 * source resends. Returns 0, or an error that fails the batch. */
int chat_apply_copy(struct fsm *m, const struct cmd *c, const uint8_t nonce[16], struct err *e,
		    int *st)
{
	const bool is_notice = chat_op(c) == CHAT_ACCOUNT_NOTICE;
	struct fanin fanin;
	struct chat_copy copy;
	struct group_delivery delivery = { .group = c->account, .copy = &copy };
	struct groupchange change;
	uint32_t i;
	int rv = 0;

	*st = ST_BAD_REQUEST;
	if (!chat_copy_get(&copy, c))
		return 0;
	*st = ST_MOVED;
	if (!owns_recipients(m, &copy, is_notice))
		return 0;
	*st = ST_COPY_GAP;
	if (!fanin_begin(&fanin, m, &copy))
		return 0;
	*st = ST_OK;
	if (m->n_recs + copy.n_members > FSM_RECORDS_MAX)
		return err_set(e, ERR_FORMAT,
			       "cannot apply copies for %u members: the batch has too many records",
			       copy.n_members);
	if (copy.cls == CLASS_EVENT && !groupchange_decode(&change, copy.body, copy.body_len, NULL))
		delivery.change = &change;
	for (i = 0; i < copy.n_members && !rv; i++) {
		uint64_t recipient = recipient_at(&copy, is_notice, i);

		if (!fanin_accept(&fanin, recipient))
			continue;
		if (is_notice) {
			rv = chat_group_apply_notice(m, recipient, c->account, &copy, nonce, e);
			continue;
		}
		delivery.account = recipient;
		delivery.leaves = get_u64(copy.members + 8 * i) & CHAT_LEAVES;
		rv = append_copy(m, &delivery, nonce, e);
	}
	fanin_end(&fanin);
	return rv;
}

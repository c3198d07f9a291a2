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

OP_HANDLER(chat_commit_fanout)
{
	uint8_t *row = fanout_row(m);

	if (!row || req->offset > get_u64(row + FANOUT_END))
		return ST_BAD_REQUEST;
	if (req->offset > get_u64(row + FANOUT_COMMITTED)) {
		put_u64(row + FANOUT_COMMITTED, req->offset);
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
	const struct chat_copy_request *copy = delivery->copy;
	enum send_limit limit = class_is_visible(copy->cls) ? SEND_LIMIT_INVITATION :
							      SEND_LIMIT_INVITATION_QUIET;
	enum mailbox_pool pool = inviter ? non_contact_pool(copy->cls) : POOL_GROUPS;
	uint64_t account = delivery->account;
	int rv;

	*full = false;
	*inbox_seq = inviter ? 0 : mailbox_try_append_copy(m, account, (uint32_t)copy->body.len);
	if (*inbox_seq)
		return 0;
	rv = mailbox_check(m, account, pool, full, e);
	if (!rv && !*full && !inviter)
		rv = mailbox_check(m, account, POOL_CONTACTS, full, e);
	if (rv)
		return rv;
	if (inviter &&
	    (*full || send_limit_take(m, limit, account, inviter, (uint32_t)copy->body.len)))
		return 0;
	*inbox_seq = mailbox_append(m, account, pool, *full ? 0 : (uint32_t)copy->body.len);
	return 0;
}

static int append_copy(struct fsm *m, const struct group_delivery *delivery,
		       const uint8_t nonce[16], struct err *e)
{
	const struct chat_copy_request *copy = delivery->copy;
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
		.source_shard = copy->source.shard,
		.source_offset = copy->source.offset,
		.source_lamport = copy->lamport,
		.headers = copy->headers.data,
		.headers_len = (uint32_t)copy->headers.len,
		.payload = full ? NULL : copy->body.data,
		.payload_len = full ? 0 : (uint32_t)copy->body.len,
	};
	memcpy(rec->mid, copy->mid, 16);
	memcpy(rec->nonce, nonce, 16);
	m->n_recs++;
	return 0;
}

/* Checks a copy or a notice for the IDs in `recipients`, and starts it. After ST_MOVED and
 * ST_COPY_GAP, nothing has changed and the source resends. An error fails the batch. */
static int begin_delivery(struct fanin *fanin, struct fsm *m, const struct chat_source *source,
			  struct bytes recipients, uint64_t id_mask, struct err *e)
{
	uint64_t last = 0;

	for (size_t at = 0; at < recipients.len; at += 8) {
		uint64_t id = get_u64(recipients.data + at) & id_mask;

		if (id <= last) /* no recipient may appear twice */
			return ST_BAD_REQUEST;
		if (!fsm_key_writable(m, id))
			return ST_MOVED;
		last = id;
	}
	if (!fanin_begin(fanin, m, source))
		return ST_COPY_GAP;
	if (m->n_recs + recipients.len / 8 > FSM_RECORDS_MAX)
		return err_set(e, ERR_FORMAT,
			       "cannot apply %zu copies: the batch has too many records",
			       recipients.len / 8);
	return ST_OK;
}

OP_HANDLER(chat_copy)
{
	struct group_delivery delivery = { .group = req->group, .copy = req };
	struct groupchange change;
	struct fanin fanin;
	int rv = begin_delivery(&fanin, m, &req->source, req->members, ~CHAT_LEAVES, ctx->err);

	if (rv)
		return rv;
	if (req->cls == CLASS_EVENT &&
	    !groupchange_decode(&change, req->body.data, req->body.len, NULL))
		delivery.change = &change;
	for (size_t at = 0; at < req->members.len && !rv; at += 8) {
		delivery.account = get_u64(req->members.data + at) & ~CHAT_LEAVES;
		delivery.leaves = get_u64(req->members.data + at) & CHAT_LEAVES;
		if (fanin_accept(&fanin, delivery.account))
			rv = append_copy(m, &delivery, ctx->nonce, ctx->err);
	}
	fanin_end(&fanin);
	return rv;
}

OP_HANDLER(chat_notice)
{
	struct fanin fanin;
	int rv = begin_delivery(&fanin, m, &req->source, req->groups, UINT64_MAX, ctx->err);

	if (rv)
		return rv;
	for (size_t at = 0; at < req->groups.len && !rv; at += 8) {
		uint64_t group = get_u64(req->groups.data + at);

		if (fanin_accept(&fanin, group))
			rv = chat_group_apply_notice(m, group, req, ctx->nonce, ctx->err);
	}
	fanin_end(&fanin);
	return rv;
}

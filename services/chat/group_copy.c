/* The replicated state of group fan-out (group.h). The source shard tracks the range of records
 * that still have to be copied. The destination shard appends the copies to inboxes and discards
 * duplicates (fanin.c). Fan-out also carries notices, which inform an account's groups that its
 * devices changed, or that it was re-registered or erased. */
#include "services/chat/group_copy.h"
#include "base/proto/group_change.h"
#include "base/proto/message_class.h"
#include "log/store/tier.h"
#include "services/account/account_fsm.h"
#include "services/account/device_list_rows.h"
#include "services/account/quota_fsm.h"
#include "services/audit/consumer_fsm.h"
#include "services/chat/fanin.h"
#include "services/chat/group_fsm.h"
#include "services/chat/mailbox.h"
#include "services/contact/contact_fsm.h"
#include "services/contact/invitation.h"
#include "services/events.h"

OP_HANDLER(chat_commit_fanout)
{
	return chat_fanout_advance(m, req->offset);
}

static bool read_time(void *time_ms, const struct record *rec)
{
	*(uint64_t *)time_ms = rec->time_ms;
	return false;
}

/* After a slot move, fan-out in the target shard waits until this shard has delivered its backlog.
 * The move may therefore freeze the slots only if that backlog is at most lag_ms old. */
bool chat_fanout_keeps_up(struct fsm *m, uint64_t lag_ms)
{
	uint64_t committed, end, oldest_ms = 0;
	struct err e;

	if (consumer_fsm_is_paused(m, "fanout"))
		return false;
	return !chat_fanout_pending(m, &committed, &end) ||
	       (committed >= store_tier_state(m->store).cold_end &&
		!store_read(m->store, committed, 1, read_time, &oldest_ms, &e) &&
		oldest_ms + lag_ms >= m->time_ms);
}

bool chat_fanout_drained(struct fsm *m)
{
	uint64_t committed, end;

	return !chat_fanout_pending(m, &committed, &end) ||
	       committed >= fsm_transfer(m)->frozen_offset;
}

/* Allocates the inbox number of a member's copy, or sets *inbox_seq to 0 if the copy is dropped. A
 * member with too many unacknowledged records (*full) never blocks the group: its copy becomes a
 * pointer to the source record, or is dropped if the member has not accepted the group.
 *
 * Unacknowledged records are counted in pools with separate limits (mailbox.c). `inviter` is
 * nonzero while the member has not accepted the group; the copy then counts as a message from
 * that non-contact. */
static int admit_copy(struct fsm *m, const struct chat_copy_request *copy,
		      const struct group_delivery *delivery, uint64_t inviter, uint64_t *inbox_seq,
		      bool *full, struct err *e)
{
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

/* A pointer keeps the end of a message, which is its sender's signature. That fixes the content, so
 * the recipient can authorize the message by the pointer's place in the inbox. */
static struct bytes pointer_payload(const struct chat_copy_request *copy)
{
	if (copy->cls == CLASS_EVENT || copy->body.len < SIGN_LEN)
		return bytes_of(NULL, 0);
	return bytes_of(copy->body.data + copy->body.len - SIGN_LEN, SIGN_LEN);
}

static int append_copy(struct fsm *m, const struct chat_copy_request *copy,
		       const struct group_delivery *delivery, const uint8_t nonce[16],
		       struct err *e)
{
	uint64_t account = delivery->account, inviter;
	uint64_t lamport_clock = fsm_lamport(m), inbox_seq;
	struct bytes payload;
	struct record *rec;
	bool full;
	int rv;

	if (!invitation_filter(m, delivery, &inviter))
		return 0;
	rv = admit_copy(m, copy, delivery, inviter, &inbox_seq, &full, e);
	if (rv || !inbox_seq)
		return rv;
	payload = full ? pointer_payload(copy) : copy->body;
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
		.payload = payload.data,
		.payload_len = (uint32_t)payload.len,
	};
	memcpy(rec->mid, copy->mid, 16);
	memcpy(rec->nonce, nonce, 16);
	m->n_recs++;
	return 0;
}

/* Returns the identity with which a change admits the account, or zeros. */
static struct group_identity admitted_identity(const struct groupchange *c, uint64_t account)
{
	if (c->actor == account &&
	    (c->action == GROUPCHANGE_CREATE || c->action == GROUPCHANGE_JOIN))
		return group_identity_of(&c->list);
	for (uint32_t i = 0; groupchange_admits(c) && i < c->n; i++)
		if (c->targets[i] == account)
			return c->identities[i];
	return (struct group_identity){ 0 };
}

/* The account's shard learns of an admission only from its copy. This sends the group the notice
 * that it has missed, if the account was erased or has published a list since the gateway's
 * check. */
static void report_missed_list(struct fsm *m, const struct groupchange *c, uint64_t account)
{
	const struct group_identity named = admitted_identity(c, account);
	const uint8_t *row;
	struct devlist latest;
	uint32_t len;

	if (!named.list_epoch)
		return;
	if (account_get_row(m, account) && !account_exists(m, account)) {
		chat_notify_group(m, account, c->group, 0);
		return;
	}
	row = device_list_latest(m, account, &len);
	if (!row || devlist_decode(&latest, row, len, NULL) || latest.epoch <= named.list_epoch)
		return;
	/* A later epoch would also unapprove the new identity, if that was admitted meanwhile. */
	if (group_identity_owns(&named, &latest))
		chat_notify_group(m, account, c->group, latest.epoch);
	else
		chat_notify_group(m, account, c->group, named.list_epoch + 1)->msg_flags |=
			CHAT_FLAG_REREGISTERED;
}

/* Checks a copy or a notice for the IDs in `recipients`, and starts it. After ST_MOVED and
 * ST_COPY_GAP, nothing has changed and the source resends. An error fails the batch. */
static int begin_delivery(struct fanin *fanin, struct fsm *m, const struct chat_source *source,
			  struct bytes recipients, uint64_t id_mask, size_t records, struct err *e)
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
	if (m->n_recs + records > FSM_RECORDS_MAX)
		return err_set(e, ERR_FORMAT,
			       "cannot apply %zu copies: the batch has too many records",
			       recipients.len / 8);
	return ST_OK;
}

unsigned chat_copy_records_max(const struct chat_copy_request *copy)
{
	return (unsigned)(copy->members.len / 8) * (copy->cls == CLASS_EVENT ? 2 : 1);
}

OP_HANDLER(chat_copy)
{
	struct group_delivery delivery = {
		.group = req->group,
		.sender = req->sender,
		.is_event = req->cls == CLASS_EVENT,
		.sender_consents = req->device &&
				   (req->cls == CLASS_EVENT || req->flags & CHAT_FLAG_ACCEPT),
	};
	struct groupchange change;
	struct fanin fanin;
	int rv = begin_delivery(&fanin, m, &req->source, req->members, ~CHAT_LEAVES,
				chat_copy_records_max(req), ctx->err);

	if (rv)
		return rv;
	if (req->cls == CLASS_EVENT &&
	    !groupchange_decode(&change, req->body.data, req->body.len, NULL))
		delivery.change = &change;
	for (size_t at = 0; at < req->members.len && !rv; at += 8) {
		delivery.account = get_u64(req->members.data + at) & ~CHAT_LEAVES;
		delivery.leaves = get_u64(req->members.data + at) & CHAT_LEAVES;
		if (!fanin_accept(&fanin, delivery.account))
			continue;
		/* A restore has lost the member's account, whose device will return it. */
		if (!account_get_row(m, delivery.account) && fsm_last_restore(m).epoch) {
			account_create(m, delivery.account);
			contact_ensure_row(m, delivery.account);
		}
		rv = append_copy(m, req, &delivery, ctx->nonce, ctx->err);
		if (!rv && delivery.change)
			report_missed_list(m, &change, delivery.account);
	}
	fanin_end(&fanin);
	return rv;
}

OP_HANDLER(chat_notice)
{
	struct fanin fanin;
	int rv = begin_delivery(&fanin, m, &req->source, req->groups, UINT64_MAX,
				req->groups.len / 8, ctx->err);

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

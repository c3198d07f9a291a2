/* Applies a send in a shard's state machine: deduplicates it, checks its order, timestamp and
 * limits, and appends its record. Clients depend on the order of the checks
 * (docs/reference/protocol.md).
 *
 * Each lane of a sending device (base/proto/send_lane.h) has a dedupe set, which maps its recent
 * sequence numbers to record offsets. A retry therefore receives the original acknowledgement.
 *
 * The set is keyed by send ID, which is seq << 1 | part. `seq` is the sequence number. `part`
 * is 0 for the message to the recipient, and 1 for the copy in the sender's own inbox, which its
 * other devices read. `after` is the seq of the send that must be stored first, or 0.
 *
 * An acknowledgement has two Lamport timestamps. `stamp` is the one that this shard gave the
 * record. `lamport` is that of part 0, so it is the same for both parts. `time_ms` is Unix time,
 * and `n` is the record's sequence number in its inbox or group. */
#include "services/chat/send.h"
#include "base/assert.h"
#include "base/minmax.h"
#include "base/proto/message_class.h"
#include "base/proto/send_lane.h"
#include "log/store/tier.h"
#include "services/account/account_fsm.h"
#include "services/account/quota_fsm.h"
#include "services/chat/dedupe.h"
#include "services/chat/group.h"
#include "services/chat/group_fsm.h"
#include "services/chat/group_members.h"
#include "services/chat/mailbox.h"
#include "services/contact/contact.h"
#include "services/contact/contact_fsm.h"
#include "services/keys/device_list.h"

/* Limits the retry delay for a rate-limited send, because the recipient may accept the sender at
 * any moment, which lifts the limit. */
#define RETRY_AFTER_MAX_MS 60000

struct dup_search {
	struct send_result *r;
	const struct cmd_send *s;
	bool found; /* the original record exists */
	bool same;  /* it has the same message ID as the retry */
};

static void copy_acknowledgement(struct dup_search *search, const struct record *rec)
{
	search->found = true;
	search->same = memcmp(rec->mid, search->s->mid, 16) == 0;
	search->r->lamport = rec->flags & RECORD_HAS_SOURCE ? rec->source_lamport : rec->lamport;
	search->r->stamp = rec->lamport;
	search->r->offset = rec->offset;
	search->r->time_ms = rec->time_ms;
	search->r->n = rec->n;
	search->r->dup = true;
}

static bool on_original_record(void *arg, const struct record *rec)
{
	copy_acknowledgement(arg, rec);
	return false;
}

/* Returns the original acknowledgement, or ST_SEQ_CONFLICT if the sequence number was used for
 * another message. The original record may be trimmed or cold, in this batch, or in the log. */
static int acknowledge_duplicate(struct fsm *m, const struct cmd_send *s, uint64_t offset,
				 struct send_result *r, struct err *e)
{
	struct dup_search search = { r, s, false, false };
	uint64_t batch_offset = store_meta(m->store)->next_offset;
	int rv;

	if (offset & DEDUPE_ELSEWHERE) {
		r->ack_shard = (uint32_t)offset;
		r->status = ST_ELSEWHERE;
		return 0;
	}
	if (offset < store_trim_offset(m->store) || offset < store_tier_state(m->store).cold_end) {
		const uint8_t *saved = dedupe_result_find(m, s->from, s->device,
							  s->seq << 1 | s->part);

		if (!saved) {
			r->status = ST_SETTLED; /* too old to retry */
			return 0;
		}
		search.same = memcmp(saved + R_MID, s->mid, 16) == 0;
		r->lamport = get_u64(saved + R_LAMPORT);
		r->stamp = get_u64(saved + R_STAMP);
		r->offset = offset;
		r->time_ms = get_u64(saved + R_TIME);
		r->n = get_u64(saved + R_N);
		r->dup = true;
	} else if (offset >= batch_offset) {
		AN(offset - batch_offset < m->n_recs);
		copy_acknowledgement(&search, &m->recs[offset - batch_offset]);
	} else {
		rv = store_read(m->store, offset, 1, on_original_record, &search, e);
		if (rv)
			return rv;
		if (!search.found)
			return err_set(e, ERR_CORRUPT,
				       "cannot deduplicate send: the record at offset %llu is "
				       "missing",
				       (unsigned long long)offset);
	}
	r->status = search.same ? ST_OK : ST_SEQ_CONFLICT;
	return 0;
}

static struct record *append_message(struct fsm *m, const struct cmd_send *s,
				     const uint8_t nonce[16], uint64_t inbox_seq, uint64_t stamp)
{
	struct record *rec = &m->recs[m->n_recs];

	memset(rec, 0, sizeof *rec);
	rec->kind = s->cls == CLASS_RECEIPT ? RECORD_RECEIPT : RECORD_MESSAGE;
	rec->cls = s->cls;
	rec->msg_flags = s->flags | (s->part ? CHAT_FLAG_OWN : 0u);
	rec->ttl = s->ttl;
	rec->offset = store_meta(m->store)->next_offset + m->n_recs;
	rec->time_ms = m->time_ms;
	rec->lamport = stamp;
	rec->key = s->to;
	rec->n = inbox_seq;
	rec->sender = s->from;
	rec->device = s->device;
	rec->seq = s->seq;
	rec->after = s->after;
	rec->part = s->part;
	memcpy(rec->mid, s->mid, 16);
	if (s->part) {
		rec->flags = RECORD_HAS_SOURCE;
		rec->source_shard = s->origin_shard;
		rec->source_offset = s->origin_offset;
		rec->source_lamport = s->origin_lamport;
	}
	rec->headers = s->headers;
	rec->headers_len = s->headers_len;
	memcpy(rec->nonce, nonce, 16);
	rec->payload = s->body;
	rec->payload_len = s->body_len;
	m->n_recs++;
	return rec;
}

/* Sets *stamp to the Lamport timestamp of the next record. It exceeds the shard's clock, the
 * client's clock `seen`, and `origin`, the timestamp that another shard gave the message (or 0).
 *
 * Returns ST_OK, or ST_CLOCK if `seen` is too high. The limit, m->lamport_ceiling, rises with time
 * and keeps a client from exhausting the timestamps. *retry_ms is then the milliseconds until the
 * ceiling reaches `seen`, or 0 if it never will. */
int chat_next_timestamp(struct fsm *m, uint64_t seen, uint64_t origin, uint64_t *stamp,
			uint64_t *retry_ms)
{
	uint64_t issued = max_u64(fsm_lamport(m), origin);

	*stamp = max_u64(issued, seen) + 1;
	if (*stamp > LAMPORT_MAX)
		return ST_CLOCK;
	/* A client sends the highest timestamp that it has received, plus one. */
	if (seen <= max_u64(m->lamport_ceiling, issued + 1))
		return ST_OK;
	if (seen <= LAMPORT_CEILING_MAX)
		*retry_ms = (seen - m->lamport_ceiling) / LAMPORT_PER_MS + 1;
	return ST_CLOCK;
}

/* How the recipient's contacts and settings treat a direct message. */
struct treatment {
	enum mailbox_pool pool; /* the share of the recipient's mailbox that it counts toward */
	enum send_limit limit;	/* the rate limit that applies to the sender */
	bool dropped;		/* acknowledged, but never delivered */
};

/* Blocking a sender sets only `dropped`. The sender is subject to the same limits as before, and
 * so cannot detect from the responses that it is blocked. */
static struct treatment treatment_of(struct fsm *m, const struct cmd_send *s)
{
	struct treatment treatment = { POOL_CONTACTS, SEND_LIMIT_CONTACT, false };
	uint64_t seen_ms;
	uint32_t settings, flags = contact_lookup(m, s->to, s->from, &settings, &seen_ms);

	treatment.dropped = flags & CONTACT_BLOCKED;
	if (flags & CONTACT_ACCEPTED)
		return treatment;
	treatment.pool = non_contact_pool(s->cls);
	if (!(settings & SETTING_OPEN))
		treatment.limit = class_is_visible(s->cls) ? SEND_LIMIT_REQUEST : SEND_LIMIT_QUIET;
	return treatment;
}

static int reject_rate_limited(struct send_result *r, enum send_limit limit, uint64_t wait_ms)
{
	r->limit = limit;
	r->retry_ms = wait_ms < RETRY_AFTER_MAX_MS ? wait_ms : RETRY_AFTER_MAX_MS;
	return ST_RATE;
}

static int check_send_limit(struct fsm *m, const struct cmd_send *s, enum send_limit limit,
			    struct send_result *r)
{
	uint64_t wait_ms = send_limit_take(m, limit, s->to, s->from, s->headers_len + s->body_len);

	return wait_ms ? reject_rate_limited(r, limit, wait_ms) : ST_OK;
}

/* Checks the sender's permission and rate limit, and allocates the group's next sequence number. */
static int admit_to_group(struct fsm *m, const struct cmd_send *s, uint64_t *group_seq,
			  struct send_result *r)
{
	int st = chat_group_check_send(m, s, r);

	if (!st)
		st = check_send_limit(m, s, SEND_LIMIT_CONTACT, r);
	if (st)
		return st;
	*group_seq = chat_group_next_sequence(m, s->to);
	r->copy_bytes = chat_group_copy_bytes(m, s->to, s->body_len);
	return ST_OK;
}

/* Checks the quota, device list, mailbox capacity and rate limit. Sets *inbox_seq to the record's
 * sequence number, or 0 for a dropped message or a cancellation (CLASS_VOID, which only uses up
 * its seq). Sets *flags to additional message flags. */
static int admit_to_mailbox(struct fsm *m, const struct cmd_send *s, uint64_t *inbox_seq,
			    uint32_t *flags, struct send_result *r, struct err *e)
{
	struct treatment treatment = { POOL_CONTACTS, SEND_LIMIT_CONTACT, false };
	uint32_t account_flags;
	bool full = false;
	int rv;

	*inbox_seq = *flags = 0;
	r->status = storage_quota_exhausted(m, s->from, s->cls == CLASS_VOID || s->part) ?
			    ST_STORAGE_QUOTA :
			    ST_OK;
	if (r->status || s->cls == CLASS_VOID)
		return 0;
	if (chat_is_group(s->to)) {
		r->status = admit_to_group(m, s, inbox_seq, r);
		return 0;
	}
	account_flags = account_get_row(m, s->to)->flags;
	if (account_flags & ACCOUNT_HAS_DEVICE_LIST)
		r->status = device_list_check_send(m, s);
	if (r->status)
		return 0;
	if (account_flags & ACCOUNT_HAS_CONTACTS && s->from != s->to)
		treatment = treatment_of(m, s);
	rv = s->part ? 0 : mailbox_check(m, s->to, treatment.pool, &full, e);
	if (rv)
		return rv;
	if (full && treatment.pool == POOL_CONTACTS)
		r->status = ST_MAILBOX_FULL;
	else if (full)
		r->status = reject_rate_limited(r, SEND_LIMIT_POOL, RETRY_AFTER_MAX_MS);
	else if (s->from != s->to)
		r->status = check_send_limit(m, s, treatment.limit, r);
	if (r->status || treatment.dropped)
		return 0;
	*flags = treatment.limit == SEND_LIMIT_CONTACT ? 0 : CONTACT_REQUEST;
	*inbox_seq = mailbox_append(m, s->to, treatment.pool, s->headers_len + s->body_len);
	return 0;
}

/* The recipient has moved away. The status is ST_MOVED, unless the shard remembers the send. */
static int apply_moved_send(struct fsm *m, const struct cmd_send *s, struct send_result *r,
			    struct err *e)
{
	uint8_t key[DEDUPE_KEY];
	const uint8_t *row;
	uint64_t offset;

	row = dedupe_row_get(m, s, key, NULL);
	if (row && dedupe_row_find(row, s->seq << 1 | s->part, &offset))
		return acknowledge_duplicate(m, s, offset, r, e);
	r->status = row && s->seq <= get_u64(row + DEDUPE_FLOOR) ? ST_SETTLED : ST_MOVED;
	return 0;
}

int chat_apply_send(struct fsm *m, const struct cmd_send *s, const uint8_t nonce[16],
		    struct send_result *r, struct err *e)
{
	uint64_t id = s->seq << 1 | s->part, offset, stamp, n;
	uint8_t key[DEDUPE_KEY], *row;
	struct record *rec;
	uint32_t len = 0, flags;
	bool recipient_exists = true;
	int rv;

	if (!fsm_key_writable(m, s->to))
		return apply_moved_send(m, s, r, e);
	/* An unknown group is rejected later, with ST_NOT_MEMBER. */
	if (!chat_is_group(s->to)) {
		const struct account_row *account = account_get_row(m, s->to);

		recipient_exists = account && !(account->flags & ACCOUNT_ERASED);
	}
	row = dedupe_row_get(m, s, key, &len);
	if (row && dedupe_row_find(row, id, &offset))
		return acknowledge_duplicate(m, s, offset, r, e);
	/* This check precedes the one for gaps. Earlier sends to an unknown recipient were
	 * rejected too, so the gap would never close. */
	if (!recipient_exists) {
		r->status = ST_UNKNOWN_RECIPIENT;
		return 0;
	}
	if (row) {
		uint64_t floor = get_u64(row + DEDUPE_FLOOR);

		if (s->seq <= floor) {
			r->status = ST_SETTLED;
			return 0;
		}
		if (s->part == 0 && s->after > floor &&
		    !dedupe_row_find(row, s->after << 1, &offset)) {
			r->status = ST_GAP;
			return 0;
		}
	} else if (s->part == 0 && s->after) {
		r->status = ST_GAP;
		return 0;
	}
	r->status = chat_next_timestamp(m, s->seen, s->part ? s->origin_lamport : 0, &stamp,
					&r->retry_ms);
	if (r->status)
		return 0;
	rv = admit_to_mailbox(m, s, &n, &flags, r, e);
	if (rv || r->status)
		return rv;
	rec = append_message(m, s, nonce, n, stamp);
	if (n)
		rec->msg_flags |= flags;
	else /* only the acknowledgement is needed later */
		rec->headers_len = rec->payload_len = 0;
	/* A dropped message costs its full size, or the quota would reveal a block. */
	storage_quota_charge(m, s->from, s->headers_len + s->body_len);
	if (!row)
		row = dedupe_row_create(m, s, key, &len);
	else
		row = row_get(m->store, T_DEDUPE, key, DEDUPE_KEY, &len);
	dedupe_insert(m, s, row, len, key, id, rec->offset);
	if (fsm_key_state(m, s->to) == SLOT_COPYING)
		fsm_resend_row(m, T_DEDUPE, key, DEDUPE_KEY);
	if (chat_is_group(s->to) && n)
		chat_schedule_fanout(m, rec->offset);
	r->lamport = s->part ? s->origin_lamport : stamp;
	r->stamp = stamp;
	r->offset = rec->offset;
	r->time_ms = m->time_ms;
	r->n = n;
	r->status = ST_OK;
	return 0;
}

/* Reads and writes a device's message rows, and the counts of their conversations. See rows.h. */
#include "base/minmax.h"
#include "client/content/ranges.h"
#include "client/sessions/account_state.h"
#include "client/timeline/model/resend_rows.h"
#include "client/timeline/model/rows.h"
#include "client/timeline/model/search_index.h"
#include "client/timeline/model/state.h"

/* The vault table of message bodies. It differs from all tables of the key store and the
 * database's values. */
#define VAULT_TABLE_MESSAGES 0x6d736773u
#define CONTROL_BYTES_MAX (ROW_OVERHEAD_BYTES + 1024) /* see pool_of() */
#define TEXTLESS_BODY_MAX 512 /* bytes, which stay below that limit when encrypted */

static void copy_blob(void *out, size_t size, struct bytes blob)
{
	if (blob.len && blob.len <= size)
		memcpy(out, blob.data, blob.len);
}

/* ---- Counters and conversations ---------------------------------------------------------- */

uint64_t counter_get(struct quipu *q, enum timeline_counter counter)
{
	return db_scalar(q->db, "SELECT value FROM timeline_counters WHERE id = ?", "i", counter);
}

void counter_set(struct quipu *q, enum timeline_counter counter, uint64_t value)
{
	db_exec(q->db, "REPLACE INTO timeline_counters VALUES(?, ?)", "ii", counter, value);
}

uint64_t counter_add(struct quipu *q, enum timeline_counter counter, int delta)
{
	uint64_t value;

	db_write(q->db);
	value = counter_get(q, counter) + (uint64_t)(int64_t)delta;
	counter_set(q, counter, value);
	return value;
}

void summary_get(struct quipu *q, uint64_t conversation, struct summary *s)
{
	sqlite3_stmt *st = db_query(q->db, "SELECT * FROM conversations WHERE id = ?", "i",
				    conversation);
	int i = 1;

	*s = (struct summary){ .id = conversation };
	if (!db_step(q->db, st))
		return;
	s->n_received = db_u64(st, i++);
	s->n_sent = db_u64(st, i++);
	s->n_pending = db_u64(st, i++);
	s->n_unread = db_u64(st, i++);
	s->requested = db_u64(st, i++);
	s->accepted = db_u64(st, i++);
	s->answered = db_u64(st, i++);
	s->read = db_u64(st, i++);
	s->shared = db_u64(st, i++);
	s->sent_position = db_u64(st, i++);
	s->inviter = db_u64(st, i++);
	s->timer_row = db_u64(st, i++);
	copy_blob(s->waiting, sizeof s->waiting - 1, db_blob(st, i++));
	s->expired = db_u64(st, i++);
	s->adopted = db_u64(st, i++);
	s->accepted_inbox = db_u64(st, i);
	db_done(st);
}

void summary_put(struct quipu *q, const struct summary *s)
{
	db_exec(q->db, "REPLACE INTO conversations VALUES(?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?)",
		"iiiiiiiiiiiiibiii", s->id, s->n_received, s->n_sent, s->n_pending, s->n_unread,
		s->requested, s->accepted, s->answered, s->read, s->shared, s->sent_position,
		s->inviter, s->timer_row, DB_BLOB(s->waiting, strlen(s->waiting)), s->expired,
		s->adopted, s->accepted_inbox);
}

uint64_t summary_newest(const struct summary *s)
{
	return max_u64(max_u64(s->accepted, s->requested), s->sent_position >> 8);
}

void expiry_announce(struct quipu *q, uint64_t conversation)
{
	struct summary s;

	summary_get(q, conversation, &s);
	s.expired = counter_add(q, COUNTER_CHANGES, 1);
	summary_put(q, &s);
}

enum {
	COUNT_RECEIVED = 1,
	COUNT_UNREAD = 2,
	COUNT_SENT = 4,
	COUNT_PENDING = 8,
	COUNT_ANY_PENDING = 16, /* COUNTER_PENDING, which includes control messages */
};

static unsigned counts_of(const struct quipu *q, const struct msgrow *r)
{
	unsigned counts = msgrow_is_pending(r) ? COUNT_ANY_PENDING : 0;
	bool unread = (r->flags & (ROW_UNREAD | ROW_ATTENDED)) == ROW_UNREAD && !r->deleted_by;

	if (!msgrow_is_chat(r) || r->flags & ROW_REJECTED)
		return counts;
	if (r->author != q->account)
		return counts | COUNT_RECEIVED | (unread ? COUNT_UNREAD : 0);
	return counts | (counts ? COUNT_PENDING : COUNT_SENT);
}

static void adjust(uint64_t *n, unsigned count, unsigned added, unsigned removed)
{
	if (added & count)
		++*n;
	else if (removed & count && *n)
		--*n;
}

static enum row_pool pool_of(const struct quipu *q, const struct msgrow *r)
{
	bool request = (r->flags & (ROW_REQUEST | ROW_ACCEPTED | ROW_IMPORTED)) == ROW_REQUEST;

	if (r->author == q->account)
		return POOL_NONE;
	if (r->kind == QUIPU_MESSAGE_GROUP_CHANGE)
		return request ? POOL_REQUESTS : POOL_NONE;
	if (r->lane == LANE_HIDDEN)
		return POOL_TOMBSTONES;
	if (request)
		return POOL_REQUESTS;
	/* Of the control messages, only an edit that has an effect needs to be large. */
	if (r->lane == LANE_CONTROL && r->effect != EFFECT_EDIT && r->bytes > CONTROL_BYTES_MAX)
		return POOL_ORPHANS;
	return r->flags & ROW_ORPHAN ? POOL_ORPHANS : POOL_NONE;
}

/* Author 0 holds the total. */
static void add_usage(struct quipu *q, enum row_pool pool, uint64_t author, int64_t bytes)
{
	if (!pool)
		return;
	db_exec(q->db,
		"INSERT INTO pool_usage VALUES(?1, ?2, ?3), (?1, 0, ?3)"
		" ON CONFLICT DO UPDATE SET bytes = bytes + ?3",
		"iii", pool, author, bytes);
	if (bytes < 0)
		db_exec(q->db, "DELETE FROM pool_usage WHERE pool = ? AND bytes <= 0", "i", pool);
}

static void set_pool(struct quipu *q, struct msgrow *r, enum row_pool pool)
{
	if (pool == r->pool && r->bytes == r->pooled)
		return;
	add_usage(q, r->pool, r->author, -(int64_t)r->pooled);
	add_usage(q, pool, r->author, r->bytes);
	r->pool = pool;
	r->pooled = r->bytes;
}

static bool shows_consent(const struct summary *s)
{
	return is_group_id(s->id) ? s->accepted >= s->requested :
				    s->answered || s->accepted > s->requested;
}

/* This runs for every message, and costs half as much as replacing the row. */
static void store_counts(struct quipu *q, const struct summary *s)
{
	if (!db_exec(q->db,
		     "UPDATE conversations SET n_received = ?, n_sent = ?, n_pending = ?,"
		     " n_unread = ?, requested = ?, accepted = ?, answered = ? WHERE id = ?",
		     "iiiiiiii", s->n_received, s->n_sent, s->n_pending, s->n_unread, s->requested,
		     s->accepted, s->answered, s->id))
		summary_put(q, s);
}

static void set_counts(struct quipu *q, struct msgrow *r, unsigned counts)
{
	unsigned added = counts & ~r->counted, removed = r->counted & ~counts;
	struct summary s;
	uint64_t *newest = r->flags & ROW_REQUEST ? &s.requested : &s.accepted;
	bool was_accepted, was_answered;

	r->counted = counts;
	if ((added | removed) & COUNT_ANY_PENDING)
		counter_add(q, COUNTER_PENDING, added & COUNT_ANY_PENDING ? 1 : -1);
	if (!((added | removed) & ~(unsigned)COUNT_ANY_PENDING))
		return;
	summary_get(q, r->conversation, &s);
	was_accepted = shows_consent(&s);
	was_answered = s.answered;
	adjust(&s.n_received, COUNT_RECEIVED, added, removed);
	adjust(&s.n_sent, COUNT_SENT, added, removed);
	adjust(&s.n_pending, COUNT_PENDING, added, removed);
	adjust(&s.n_unread, COUNT_UNREAD, added, removed);
	if (added & COUNT_RECEIVED && r->lamport > *newest)
		*newest = r->lamport;
	/* The server can invent an undecryptable record from this account. */
	if (added & (COUNT_SENT | COUNT_PENDING) && r->kind != QUIPU_MESSAGE_UNDECRYPTABLE)
		s.answered = true;
	if (added & (COUNT_SENT | COUNT_PENDING) && is_group_id(s.id))
		s.accepted = max_u64(s.accepted, added & COUNT_SENT ? r->lamport : s.requested);
	store_counts(q, &s);
	if (was_accepted != shows_consent(&s) || was_answered != s.answered)
		timeline_on_consent(q, s.id);
}

/* ---- Reading ----------------------------------------------------------------------------- */

#define SELECT_ROW                                                                         \
	"SELECT id, conversation, author, mid, key, kind, lane, flags, position, lamport," \
	" time_ms, device, seq, inbox, shard, log_offset, task, timer_s, expires_ms,"      \
	" deleted_by, attachment, target, effect, settled, updated, problem, pool,"        \
	" identity, length(body) FROM messages "

static uint64_t place_of(const struct msgrow *r)
{
	return r->lane == LANE_VISIBLE ? r->position : 0;
}

/* Reads the first row of a SELECT_ROW statement. */
static bool read_row(struct quipu *q, sqlite3_stmt *s, struct msgrow *r)
{
	uint64_t kind;
	int i = 0;

	if (!db_step(q->db, s))
		return false;
	memset(r, 0, sizeof *r);
	r->id = db_u64(s, i++);
	r->conversation = db_u64(s, i++);
	r->author = db_u64(s, i++);
	copy_blob(r->mid, sizeof r->mid, db_blob(s, i++));
	r->key = db_u64(s, i++);
	kind = db_u64(s, i++);
	r->kind = (enum quipu_message_kind)kind;
	if (r->kind != kind || !message_kind(r->kind).name)
		r->kind = QUIPU_MESSAGE_CORRUPT;
	r->lane = (enum row_lane)db_u64(s, i++);
	r->flags = (unsigned)db_u64(s, i++);
	r->position = db_u64(s, i++);
	r->lamport = db_u64(s, i++);
	r->time_ms = db_u64(s, i++);
	r->device = (uint32_t)db_u64(s, i++);
	r->seq = db_u64(s, i++);
	r->inbox = db_u64(s, i++);
	r->shard = (uint32_t)db_u64(s, i++);
	r->offset = db_u64(s, i++);
	r->task = (enum row_task)db_u64(s, i++);
	r->timer_s = (uint32_t)db_u64(s, i++);
	r->expires_ms = db_u64(s, i++);
	r->deleted_by = db_u64(s, i++);
	r->attachment = db_u64(s, i++);
	r->target = db_u64(s, i++);
	r->effect = (enum row_effect)db_u64(s, i++);
	r->settled = db_u64(s, i++);
	r->updated = db_u64(s, i++);
	copy_blob(r->problem, sizeof r->problem - 1, db_blob(s, i++));
	r->pool = (enum row_pool)(db_u64(s, i++) % POOLS);
	r->identity = db_u64(s, i++);
	r->bytes = r->pooled = (uint32_t)db_u64(s, i) + ROW_OVERHEAD_BYTES;
	r->counted = counts_of(q, r);
	r->placed = place_of(r);
	db_done(s);
	return true;
}

uint64_t msgrow_key(const struct quipu *q, uint64_t author, const uint8_t mid[16])
{
	uint8_t input[24 + sizeof q->timeline->key_secret], hash[SHA256_LEN];

	put_be64(input, author);
	memcpy(input + 8, mid, 16);
	memcpy(input + 24, q->timeline->key_secret, sizeof q->timeline->key_secret);
	sha256(input, sizeof input, hash);
	return get_be64(hash) | 1;
}

bool msgrow_get(struct quipu *q, uint64_t id, struct msgrow *r)
{
	return id && read_row(q, db_query(q->db, SELECT_ROW "WHERE id = ?", "i", id), r);
}

bool msgrow_find(struct quipu *q, uint64_t author, const uint8_t mid[16], struct msgrow *r)
{
	static const char sql[] = SELECT_ROW
		"INDEXED BY messages_key WHERE key = ? AND author = ? AND mid = ?";

	return read_row(
		q,
		db_query(q->db, sql, "iib", msgrow_key(q, author, mid), author, DB_BLOB(mid, 16)),
		r);
}

bool msgrow_find_key(struct quipu *q, uint64_t conversation, uint64_t key, struct msgrow *r)
{
	static const char sql[] = SELECT_ROW
		"INDEXED BY messages_key WHERE key = ? AND conversation = ?";

	return read_row(q, db_query(q->db, sql, "ii", key, conversation), r);
}

bool msgrow_next_task(struct quipu *q, enum row_task task, struct msgrow *r)
{
	static const char sql[] = SELECT_ROW
		"INDEXED BY messages_task WHERE task <> 0 AND task = ? ORDER BY conversation, id";

	return read_row(q, db_query(q->db, sql, "i", task), r);
}

bool msgrow_first_task(struct quipu *q, enum row_task task, uint64_t conversation, struct msgrow *r)
{
	static const char sql[] = SELECT_ROW "INDEXED BY messages_task WHERE task <> 0 AND task = ?"
					     " AND conversation = ? ORDER BY id";

	return read_row(q, db_query(q->db, sql, "ii", task, conversation), r);
}

bool msgrow_has_task(struct quipu *q, enum row_task task)
{
	return db_scalar(q->db,
			 "SELECT 1 FROM messages INDEXED BY messages_task"
			 " WHERE task <> 0 AND task = ?",
			 "i", task);
}

uint64_t msgrow_last_position(struct quipu *q, uint64_t conversation)
{
	if (!conversation)
		return db_scalar(q->db,
				 "SELECT max(position) FROM messages INDEXED BY messages_order"
				 " WHERE lane = ? AND position < ?",
				 "ii", LANE_VISIBLE, POSITION_PENDING);
	return db_scalar(q->db,
			 "SELECT max(position) FROM messages INDEXED BY messages_conversation"
			 " WHERE conversation = ? AND lane = ? AND position < ?",
			 "iii", conversation, LANE_VISIBLE, POSITION_PENDING);
}

/* A timer change reaches the account state only when the holder sends it. */
uint32_t conversation_timer_s(struct quipu *q, uint64_t id)
{
	const struct groupstate *group;
	struct summary s;
	struct msgrow row;

	if (is_group_id(id)) {
		group = runtime_group_state(q, id);
		return group ? group->timer : 0;
	}
	summary_get(q, id, &s);
	if (msgrow_get(q, s.timer_row, &row) && row.task == TASK_QUEUED)
		return row.timer_s;
	return account_state_timer(runtime_account_state(q), id);
}

/* ---- Bodies ------------------------------------------------------------------------------ */

static struct vault_context body_context(uint8_t identity[32], const struct msgrow *r)
{
	put_be64(identity, r->conversation);
	put_be64(identity + 8, r->author);
	memcpy(identity + 16, r->mid, 16);
	return (struct vault_context){ .table = VAULT_TABLE_MESSAGES,
				       .row = bytes_of(identity, 32) };
}

bool msgrow_decrypt_body(struct quipu *q, const struct msgrow *r, struct bytes stored,
			 struct buf *out)
{
	uint8_t identity[32];
	const struct vault_context context = body_context(identity, r);

	buf_reserve(out, stored.len + 1);
	return vault_decrypt(q->vault, &context, stored.data, stored.len, out) == 0;
}

bool msgrow_read_body(struct quipu *q, const struct msgrow *r, struct buf *out)
{
	sqlite3_stmt *s = db_query(q->db, "SELECT body FROM messages WHERE id = ?", "i", r->id);
	bool valid;

	if (!db_step(q->db, s))
		return false;
	valid = msgrow_decrypt_body(q, r, db_blob(s, 0), out);
	db_done(s);
	return valid;
}

bool msgrow_decode_body(const struct quipu *q, const struct msgrow *r, const struct buf *body,
			struct content *c)
{
	enum quipu_message_kind kind;

	return content_read(c, &q->format, bytes_of(body->data, body->len)) &&
	       message_kind_of_content(c->kind, &kind) && kind == r->kind;
}

bool msgrow_is_older_than(struct quipu *q, const struct msgrow *r, uint64_t age_ms)
{
	uint64_t now_ms = clock_wall_ms(q->clock);
	bool older = now_ms >= r->time_ms + age_ms;
	struct buf body = BUF_INIT;
	struct content c;

	if (older && msgrow_read_body(q, r, &body) && msgrow_decode_body(q, r, &body, &c))
		older = now_ms - age_ms >= c.sent_ms;
	prim_wipe_buf(&body);
	return older;
}

/* Only the author can edit a message. Whether an admin may delete one is decided later. An unknown
 * kind has no effect, but is erased with its target. */
static void set_target(const struct quipu *q, struct msgrow *r, const struct content *c)
{
	enum row_effect effect = message_kind(r->kind).effect;

	r->lane = LANE_CONTROL;
	/* A group ID as the sender would name a group change; see msgrow_key(). */
	if (!c->ref.sender || is_group_id(c->ref.sender))
		return;
	r->target = msgrow_key(q, c->ref.sender, c->ref.mid);
	if (c->ref.sender == r->author || (effect != EFFECT_EDIT && effect != EFFECT_DELETE))
		r->effect = effect;
	else if (effect == EFFECT_DELETE && is_group_id(r->conversation))
		r->flags |= ROW_AS_ADMIN;
}

/* Returns false if the timeline does not store the content. */
static bool describe_content(const struct quipu *q, struct msgrow *r, const struct content *c,
			     unsigned cls)
{
	bool unknown = c->kind == CONTENT_UNKNOWN;

	if (!message_kind_of_content(c->kind, &r->kind) || !content_fits_class(c, cls) ||
	    (!message_kind(r->kind).in_groups && is_group_id(r->conversation)))
		return false;
	r->flags = unknown ? r->flags | ROW_KEPT : r->flags & ~(unsigned)ROW_KEPT;
	r->lane = LANE_VISIBLE;
	r->timer_s = unknown && cls != CLASS_MESSAGE ? 0 : c->timer_s;
	/* No device of its author keeps or downloads the file of a view-once message. */
	r->n_attachments = c->kind == CONTENT_VIEW_ONCE && r->author == q->account ?
				   0 :
				   c->attachments_n;
	if (ranges_mention(c, q->account))
		r->flags |= ROW_MENTIONS_ME;
	if (cls == CLASS_CONTROL && !message_kind(r->kind).notice)
		set_target(q, r, c);
	return true;
}

unsigned msgrow_class(const struct msgrow *r)
{
	return msgrow_is_chat(r) ? CLASS_MESSAGE : CLASS_CONTROL;
}

static bool is_supported(const struct quipu *q, const struct buf *body)
{
	struct content c;

	return content_read(&c, &q->format, buf_bytes(body)) && c.kind != CONTENT_UNKNOWN;
}

bool msgrow_set_received(const struct quipu *q, struct msgrow *r, const struct content *c,
			 struct bytes encoded, unsigned cls, struct buf *body)
{
	if (!describe_content(q, r, c, cls))
		return false;
	if (c->kind == CONTENT_VIEW_ONCE && !c->attachments_n)
		return true; /* it is spent */
	content_encode_for_storage(encoded, r->conversation, r->mid, body);
	/* Only a field that storage omits was malformed. The rest has passed no check of its kind
	 * or class, and an import would reject it. */
	if (r->flags & ROW_KEPT && is_supported(q, body)) {
		r->flags &= ~(unsigned)ROW_KEPT;
		prim_wipe_buf(body);
	}
	/* A padded row can be evicted from its pool, which would undo its effect. */
	if (EFFECTS_WITHOUT_TEXT >> r->effect & 1 && body->len > TEXTLESS_BODY_MAX)
		r->effect = EFFECT_NONE;
	return true;
}

int msgrow_set_content(const struct quipu *q, struct msgrow *r, const struct content *c,
		       struct buf *body, struct err *e)
{
	struct content stored = *c;

	if (!describe_content(q, r, c, content_class(c->kind)))
		return err_set(e, ERR_INVALID, "cannot store a %s message in this conversation",
			       content_kind_name(c->kind));
	memcpy(stored.mid, r->mid, sizeof stored.mid);
	stored.conversation = r->conversation;
	/* The fields that concern only the transmission are not stored. */
	stored.head.len = stored.profile_version = stored.number = 0;
	/* Growing the buffer would leave copies of the plaintext in freed memory. */
	buf_reserve(body, c->attachments_n ? 2 * CONTENT_MAX :
					     c->text.len + c->ranges.len + c->options.len + 256);
	return content_encode(&stored, body, e);
}

/* ---- Writing ----------------------------------------------------------------------------- */

/* The columns that msgrow_update() writes. */
#define STATE_TYPES "iiiiiiiiiiiiiiiiiiiibii"
#define STATE_VALUES(r)                                                                           \
	(r)->kind, (r)->lane, (r)->flags, (r)->position, (r)->lamport, (r)->time_ms, (r)->device, \
		(r)->seq, (r)->inbox, (r)->shard, (r)->offset, (r)->task, (r)->timer_s,           \
		(r)->expires_ms, (r)->deleted_by, (r)->attachment, (r)->target, (r)->effect,      \
		(r)->settled, (r)->updated, DB_BLOB((r)->problem, strlen((r)->problem)),          \
		(r)->pool, (r)->identity

void msgrow_insert(struct quipu *q, struct msgrow *r, struct bytes body)
{
	struct buf stored = BUF_INIT;
	uint8_t identity[32];
	const struct vault_context context = body_context(identity, r);

	if (!r->id)
		r->id = counter_add(q, COUNTER_CHANGES, 1);
	if (!r->key)
		r->key = msgrow_key(q, r->author, r->mid);
	if (msgrow_is_pending(r))
		r->position = POSITION_PENDING + r->id;
	if (r->n_attachments)
		r->attachment = counter_add(q, COUNTER_ATTACHMENTS, (int)r->n_attachments) + 1 -
				r->n_attachments;
	if (body.data)
		vault_encrypt(q->vault, &context, body.data, body.len, q->rand, &stored);
	r->bytes = (uint32_t)stored.len + ROW_OVERHEAD_BYTES;
	r->pool = POOL_NONE;
	set_pool(q, r, pool_of(q, r));
	db_exec(q->db,
		"INSERT INTO messages(id, conversation, author, mid, key, kind, lane, flags,"
		" position, lamport, time_ms, device, seq, inbox, shard, log_offset, task, timer_s,"
		" expires_ms, deleted_by, attachment, target, effect, settled, updated, problem,"
		" pool, identity, body)"
		" VALUES(?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?)",
		"iiibi" STATE_TYPES "b", r->id, r->conversation, r->author,
		DB_BLOB(r->mid, sizeof r->mid), r->key, STATE_VALUES(r),
		DB_BLOB(stored.data, stored.len));
	buf_release(&stored);
	r->placed = place_of(r);
	search_index_invalidate(q, r, r->placed);
	r->counted = 0;
	set_counts(q, r, counts_of(q, r));
	if (r->n_attachments)
		q->attachment_hooks->add(q, r, body);
}

void msgrow_update(struct quipu *q, struct msgrow *r)
{
	bool moved = r->placed != place_of(r);

	/* A control message can change its target without moving. */
	search_index_invalidate(q, r, moved ? r->placed : 0);
	r->placed = place_of(r);
	if (moved)
		search_index_invalidate(q, r, r->placed);
	set_pool(q, r, pool_of(q, r));
	db_exec(q->db,
		"UPDATE messages SET kind = ?, lane = ?, flags = ?, position = ?, lamport = ?,"
		" time_ms = ?, device = ?, seq = ?, inbox = ?, shard = ?, log_offset = ?, task = ?,"
		" timer_s = ?, expires_ms = ?, deleted_by = ?, attachment = ?, target = ?,"
		" effect = ?, settled = ?, updated = ?, problem = ?, pool = ?, identity = ?"
		" WHERE id = ?",
		STATE_TYPES "i", STATE_VALUES(r), r->id);
	set_counts(q, r, counts_of(q, r));
}

/* Any account can cause a conversation, which must therefore not outlive its messages. */
static void delete_unused_request(struct quipu *q, uint64_t account)
{
	db_exec(q->db,
		"DELETE FROM conversations WHERE id = ?1 AND NOT (accepted OR answered OR read)"
		" AND NOT EXISTS (SELECT 1 FROM messages INDEXED BY messages_conversation"
		" WHERE conversation = ?1)",
		"i", account);
}

void msgrow_delete(struct quipu *q, struct msgrow *r)
{
	db_exec(q->db, "DELETE FROM messages WHERE id = ?", "i", r->id);
	search_index_invalidate(q, r, r->placed);
	set_counts(q, r, 0);
	if (r->flags & ROW_REQUEST && !is_group_id(r->conversation))
		delete_unused_request(q, r->conversation);
	q->attachment_hooks->remove(q, r);
	set_pool(q, r, POOL_NONE);
	resend_cancel(q, r);
}

void msgrow_erase_body(struct quipu *q, struct msgrow *r)
{
	db_exec(q->db, "UPDATE messages SET body = NULL WHERE id = ?", "i", r->id);
	search_index_invalidate(q, r, r->placed);
	db_mark_scrub(q->db);
	q->attachment_hooks->remove(q, r);
	r->attachment = 0;
	r->flags &= ~(unsigned)ROW_KEPT;
	r->bytes = ROW_OVERHEAD_BYTES;
	resend_cancel(q, r);
}

void msgrow_hide(struct quipu *q, struct msgrow *r, uint64_t lifetime_ms)
{
	r->lane = LANE_HIDDEN;
	r->expires_ms = clock_wall_ms(q->clock) + lifetime_ms;
}

void msgrow_make_tombstone(struct quipu *q, struct msgrow *r)
{
	msgrow_erase_body(q, r);
	msgrow_hide(q, r, TOMBSTONE_MS);
	r->target = 0;
	r->effect = EFFECT_NONE;
	r->task = TASK_NONE;
	msgrow_update(q, r);
	/* Receipts outlive the body, because they also say who may get a deletion answer. */
	if (r->flags & ROW_DELIVERED)
		db_exec(q->db, "DELETE FROM unconfirmed_devices WHERE message = ?", "i", r->id);
	if (is_group_id(r->conversation))
		db_exec(q->db, "DELETE FROM group_receipts WHERE message = ?", "i", r->id);
}

/* Blocks and accepts accounts on the server, and keeps a copy of the result. See contact_list.h.
 *
 * DB_VALUE_CONTACT holds one byte of STATUS_* bits per account. ID 0 holds the identity key of the
 * device for which the copy was made. DB_VALUE_BLOCKS_RETURNED holds the server's time (u64) until
 * which it may have lacked the blocks because of a restore.
 * DB_VALUE_CONTACTS_EPOCH holds the cluster epoch of the copy, plus 1.
 *
 * After a restore, each device returns its copy, which may be outdated like the server's list. A
 * block is therefore identified by its time in Unix seconds, on the server and in
 * DB_VALUE_BLOCK_TIME. A device lifts it again if CRDT_UNBLOCKED has that very block, or one that
 * has replaced it (CRDT_REBLOCKED).
 *
 * A group has a status only while its acceptance has yet to be returned. DB_VALUE_LIMITED_SINCE
 * then holds the time (u64, Unix seconds) since which the server has treated it as an invitation,
 * if it has. */
#include "base/map.h"
#include "client/contacts/backoff.h"
#include "client/contacts/contact_list.h"
#include "client/contacts/names.h"
#include "client/runtime/if_match.h"
#include "client/sessions/account_state.h"
#include "client/sessions/key_log.h"

#include <inttypes.h>
#include <stdio.h>

#define CONTACTS_MAX 5000   /* the server's limit */
#define CLOCK_ERROR_MS 2000 /* of the estimate of the server's time */
/* Limits the chain of blocks that replace one another, which a clock step can make circular. */
#define REPLACEMENTS_MAX 64

enum {
	STATUS_ACCEPTED = 1,
	STATUS_BLOCKED = 2,
	STATUS_REFUSED = 4, /* the server has refused to accept the account */
	STATUS_LOST = 8,    /* a restore may have lost the other bits, so they must be sent again */
};

/* The state of the background work. It starts as zeros. */
struct contact_list {
	uint64_t checksum; /* of the account's names and blocks when `pending` was computed */
	bool checked;	   /* `pending` is up to date */
	bool outdated;	   /* the list must be fetched again */
	bool pending;	   /* for that reason, or because a named account must be accepted */
	bool running;	   /* an operation is doing so */
	struct backoff backoff;
};

/* ---- The local copy ---------------------------------------------------------------------- */

static uint8_t get_status(struct quipu *q, uint64_t account)
{
	struct buf b = BUF_INIT;
	int rv = db_value_get(q->db, DB_VALUE_CONTACT, account, &b);
	uint8_t status = rv == 0 && b.len == 1 ? b.data[0] : 0;

	buf_release(&b);
	return status;
}

static uint64_t get_number(struct quipu *q, enum db_value_kind kind, uint64_t id)
{
	struct buf b = BUF_INIT;
	int rv = db_value_get(q->db, kind, id, &b);
	uint64_t number = rv == 0 && b.len == 8 ? get_u64(b.data) : 0;

	buf_release(&b);
	return number;
}

static void set_number(struct quipu *q, enum db_value_kind kind, uint64_t id, uint64_t number)
{
	uint8_t value[8];

	put_u64(value, number);
	if (number != get_number(q, kind, id))
		db_value_put(q->db, kind, id, value, number ? sizeof value : 0);
}

static struct bytes block_key(uint8_t key[12], uint64_t account, uint64_t blocked_s)
{
	put_be64(key, account);
	put_be32(key + 8, (uint32_t)blocked_s);
	return bytes_of(key, 12);
}

static uint64_t block_entry(struct quipu *q, unsigned table, uint64_t account, uint64_t blocked_s)
{
	uint8_t key[12];
	const struct crdt_entry *entry = crdt_find(runtime_account_state(q), table,
						   block_key(key, account, blocked_s));

	return entry ? entry->number : 0;
}

/* Returns when the user has lifted that block or one that has replaced it, or 0. */
static uint64_t lifted_s(struct quipu *q, uint64_t account, uint64_t blocked_s)
{
	uint64_t time_s = 0;

	for (unsigned i = 0; i <= REPLACEMENTS_MAX && blocked_s && !time_s; i++) {
		time_s = block_entry(q, CRDT_UNBLOCKED, account, blocked_s);
		blocked_s = block_entry(q, CRDT_REBLOCKED, account, blocked_s);
	}
	return time_s;
}

static bool block_is_outdated(struct quipu *q, uint64_t account)
{
	return lifted_s(q, account, get_number(q, DB_VALUE_BLOCK_TIME, account));
}

uint64_t contacts_dropped_since_s(struct quipu *q, uint64_t id)
{
	uint64_t time_s;

	if (get_status(q, id) & (STATUS_BLOCKED | STATUS_LOST))
		return 0;
	if (is_group_id(id))
		return get_number(q, DB_VALUE_LIMITED_SINCE, id);
	/* The restore cannot have undone an unblocking that came after the blocks were back. */
	time_s = lifted_s(q, id, get_number(q, DB_VALUE_BLOCK_TIME, id));
	return time_s <= get_number(q, DB_VALUE_BLOCKS_RETURNED, 0) / 1000 ? time_s : 0;
}

static void set_status(struct quipu *q, uint64_t account, uint8_t status)
{
	uint8_t changed = status ^ get_status(q, account);

	q->contact_list->checked = false;
	if (!changed)
		return;
	db_value_put(q->db, DB_VALUE_CONTACT, account, &status, status != 0);
	runtime_consent_changed(q, account);
	if (changed & STATUS_BLOCKED)
		runtime_emit_change(q, QUIPU_EVENT_CONVERSATION, 0);
	if (is_group_id(account) && !status)
		set_number(q, DB_VALUE_LIMITED_SINCE, account, 0);
}

static void append_id(void *ids, uint64_t id, struct bytes value)
{
	(void)value;
	buf_u64(ids, id);
}

/* The end of a block and its entry in CRDT_UNBLOCKED arrive in either order. After a restore, the
 * block's time is kept until both have, because contacts_dropped_since_s() needs both. */
static void forget_ended_blocks(struct quipu *q)
{
	struct buf ids = BUF_INIT;

	db_value_each(q->db, DB_VALUE_BLOCK_TIME, append_id, &ids);
	for (size_t at = 0; at < ids.len; at += 8) {
		uint64_t account = get_u64(ids.data + at);

		if (contacts_is_blocked(q, account) ||
		    (sessions_is_after_restore(q->sessions) && !block_is_outdated(q, account)))
			continue;
		runtime_consent_changed(q, account);
		set_number(q, DB_VALUE_BLOCK_TIME, account, 0);
	}
	buf_release(&ids);
}

struct selection {
	uint8_t mask;
	struct buf *ids;
};

static void select_account(void *arg, uint64_t id, struct bytes value)
{
	const struct selection *s = arg;

	if (value.len == 1 && value.data[0] & s->mask)
		buf_u64(s->ids, id);
}

static void select_accounts(struct quipu *q, uint8_t mask, struct buf *ids)
{
	db_value_each(q->db, DB_VALUE_CONTACT, select_account, &(struct selection){ mask, ids });
}

/* Forgets the accounts that have a bit of `mask` and are not in `keep`. */
static void forget_accounts(struct quipu *q, uint8_t mask, const struct map *keep)
{
	struct buf ids = BUF_INIT;
	size_t at;

	select_accounts(q, mask, &ids);
	for (at = 0; at < ids.len; at += 8)
		if (!keep || (!map_get(keep, get_u64(ids.data + at)) &&
			      !(get_status(q, get_u64(ids.data + at)) & STATUS_LOST)))
			set_status(q, get_u64(ids.data + at), 0);
	buf_release(&ids);
}

/* Only the holder can follow a restore, so any other process compares with the copy's epoch. */
static bool predates_restore(struct quipu *q, uint64_t cluster_epoch)
{
	const uint8_t *key;
	const struct keylog_head *head = q->sessions ? key_log_head(q->sessions, &key) : NULL;
	uint64_t stored = get_number(q, DB_VALUE_CONTACTS_EPOCH, 0);

	return head ? cluster_epoch > head->epoch : stored && cluster_epoch + 1 > stored;
}

static uint64_t number_in(const json_t *object, const char *name)
{
	json_int_t number = json_integer_value(json_object_get(object, name));

	return number > 0 && number <= UINT32_MAX ? (uint64_t)number : 0;
}

/* A block that a restore has lost must replace the server's if that has been lifted. The clocks
 * decide only if this device knows of no lifting. */
static void store_block(struct quipu *q, uint64_t account, uint64_t time_s)
{
	if (get_status(q, account) == (STATUS_BLOCKED | STATUS_LOST) &&
	    !block_is_outdated(q, account) &&
	    (lifted_s(q, account, time_s) || get_number(q, DB_VALUE_BLOCK_TIME, account) > time_s))
		return;
	set_status(q, account, STATUS_BLOCKED);
	set_number(q, DB_VALUE_BLOCK_TIME, account, time_s);
}

/* Replaces the copy with a response to GET /v1/contacts. Returns false if that is malformed. */
static bool store_list(struct quipu *q, const json_t *response)
{
	const json_t *list = json_object_get(response, "contacts"), *item;
	struct map listed;
	size_t i;

	if (!json_is_array(list) || json_array_size(list) > CONTACTS_MAX)
		return false;
	/* A restored server's list must not replace the copy before that is marked as lost. */
	if (predates_restore(q, number_in(response, "epoch")))
		return true;
	set_number(q, DB_VALUE_CONTACTS_EPOCH, 0, number_in(response, "epoch") + 1);
	map_init(&listed);
	json_array_foreach(list, i, item) {
		const char *id = json_string_value(json_object_get(item, "account"));
		uint64_t account;

		if (!id || !runtime_parse_id(id, &account) || is_group_id(account))
			continue;
		map_put(&listed, account, q);
		if (json_is_true(json_object_get(item, "blocked")))
			store_block(q, account, number_in(item, "since"));
		else if (json_is_true(json_object_get(item, "accepted")) &&
			 get_status(q, account) != (STATUS_BLOCKED | STATUS_LOST))
			set_status(q, account, STATUS_ACCEPTED);
	}
	forget_accounts(q, STATUS_ACCEPTED | STATUS_BLOCKED, &listed);
	map_release(&listed);
	return true;
}

bool contacts_is_accepted(struct quipu *q, uint64_t account)
{
	return get_status(q, account) & STATUS_ACCEPTED;
}

bool contacts_is_blocked(struct quipu *q, uint64_t account)
{
	return !is_group_id(account) && get_status(q, account) & STATUS_BLOCKED;
}

/* At other times the server decides, because another device may have lifted the block. */
bool contacts_block_was_lost(struct quipu *q, const struct client_record *r)
{
	return sessions_is_after_restore(q->sessions) && contacts_is_blocked(q, r->from) &&
	       (key_log_expects_restore(q->sessions) ||
		r->time_ms <= get_number(q, DB_VALUE_BLOCKS_RETURNED, 0));
}

void contact_list_blocked(struct quipu *q, struct buf *ids)
{
	select_accounts(q, STATUS_BLOCKED, ids);
}

void contact_list_recheck(struct quipu *q, uint64_t account)
{
	set_status(q, account,
		   get_status(q, account) & STATUS_BLOCKED ? get_status(q, account) : 0);
}

void contact_list_repeat_acceptance(struct quipu *q, uint64_t group, uint64_t limited_ms)
{
	set_status(q, group, STATUS_LOST);
	if (!get_number(q, DB_VALUE_LIMITED_SINCE, group))
		set_number(q, DB_VALUE_LIMITED_SINCE, group, limited_ms / 1000);
}

static void on_started(struct quipu *q)
{
	const uint8_t *key = sessions_identity(q->sessions)->ik.public;
	struct buf b = BUF_INIT;

	if (db_value_get(q->db, DB_VALUE_CONTACT, 0, &b) || b.len != SIGN_PUBLIC_LEN ||
	    memcmp(b.data, key, b.len) != 0) {
		forget_accounts(q, STATUS_ACCEPTED | STATUS_REFUSED, NULL);
		db_value_put(q->db, DB_VALUE_CONTACT, 0, key, SIGN_PUBLIC_LEN);
		/* Only a device that has the earlier devices' blocks can return them. */
		q->contact_list->outdated = q->device > 1;
	}
	q->contact_list->checked = false;
	buf_release(&b);
}

/* ---- Requests ---------------------------------------------------------------------------- */

struct contact_op {
	struct runtime_op op;
	uint64_t account;
	uint8_t status;	 /* to be set */
	uint64_t time_s; /* of the block to be set or lifted; 0 if there is none or it is unknown */
	uint64_t replaced_s; /* of the block that was in force, or 0 */
	uint64_t now_s;	     /* the server's time at the user's request */
	unsigned conflicts;
	char headers[IF_MATCH_SIZE]; /* empty for an unconditional request */
	struct buf todo;	     /* of the background work; see list_todo() */
	size_t todo_offset;	     /* of the next ID */
};

typedef void response_cb(struct runtime_op *op, const struct runtime_response *r);

static void request_list(struct runtime_op *op, response_cb *done)
{
	runtime_op_request(op, &(struct runtime_request){ .method = "GET", .path = "/v1/contacts" },
			   done);
}

static uint8_t status_without_block(struct quipu *q, uint64_t account)
{
	return contacts_is_saved(q, account) ? STATUS_ACCEPTED : 0;
}

static void request_acceptance(struct contact_op *c, response_cb *done)
{
	char path[48];

	snprintf(path, sizeof path, "/v1/invitations/%016" PRIx64 "?replay=1", c->account);
	runtime_op_request(&c->op, &(struct runtime_request){ .method = "PUT", .path = path },
			   done);
}

static void request_status(struct contact_op *c, response_cb *done)
{
	char path[40];
	struct runtime_request r = { .method = c->status ? "PUT" : "DELETE",
				     .path = path,
				     .headers = *c->headers ? c->headers : NULL };

	snprintf(path, sizeof path, "/v1/contacts/%016" PRIx64, c->account);
	if (c->status)
		r.json = json_pack("{s:b}", c->status == STATUS_BLOCKED ? "blocked" : "accepted",
				   1);
	if (c->status == STATUS_BLOCKED && c->time_s)
		json_object_set_new(r.json, "since", json_integer((json_int_t)c->time_s));
	runtime_op_request(&c->op, &r, done);
}

static const struct runtime_op_type contact_op_type = { .size = sizeof(struct contact_op),
							.needs = RUNTIME_ACTIVE };

static void on_refreshed(struct runtime_op *op, const struct runtime_response *r)
{
	if (!r->ok)
		runtime_op_fail_response(op, r, "cannot fetch the block list");
	else if (!store_list(op->q, r->json))
		runtime_op_fail(op, QUIPU_ERR_SERVER, "contacts",
				"cannot fetch the block list: the response is malformed");
	else
		runtime_op_succeed(op);
}

int quipu_refresh_contacts(struct quipu *q, struct quipu_op *user)
{
	struct contact_op *c = runtime_op_start(q, &contact_op_type, user);

	if (!c)
		return user->error.code;
	request_list(&c->op, on_refreshed);
	return QUIPU_OK;
}

/* The other devices may have receipts for the account. The data is its ID (u64), its status, and
 * the time of a block (u32). */
static void share_status(struct quipu *q, uint64_t account, uint8_t status)
{
	uint8_t data[13] = { [8] = status };
	struct content c = { .kind = CONTENT_CONTACT_STATUS, .data = bytes_of(data, sizeof data) };
	uint64_t seq;

	put_be64(data, account);
	put_be32(data + 9, (uint32_t)get_number(q, DB_VALUE_BLOCK_TIME, account));
	if (q->sessions && sessions_has_other_devices(q->sessions))
		sessions_send(q->sessions, q->account, &c, 0, &seq, NULL);
}

/* The message may be outdated, so it counts only until the list has been fetched. */
static void on_record(struct quipu *q, const struct client_record *r, const struct content *c)
{
	if (c->kind != CONTENT_CONTACT_STATUS || r->from != q->account || c->data.len < 13 ||
	    !get_be64(c->data.data) || is_group_id(get_be64(c->data.data)))
		return;
	set_status(q, get_be64(c->data.data), c->data.data[8] & (STATUS_ACCEPTED | STATUS_BLOCKED));
	if (c->data.data[8] & STATUS_BLOCKED)
		set_number(q, DB_VALUE_BLOCK_TIME, get_be64(c->data.data),
			   get_be32(c->data.data + 9));
	q->contact_list->outdated = true;
}

static void on_block_response(struct runtime_op *op, const struct runtime_response *r);

/* The time identifies a block, so a new one must not reuse an earlier time. A repeated block
 * keeps its time, except after a restore: another device may have lifted the restored block. */
static void choose_times(struct contact_op *c, const json_t *list)
{
	struct quipu *q = c->op.q;
	uint64_t now_s = number_in(list, "time");
	bool restored = sessions_is_after_restore(q->sessions) ||
			predates_restore(q, number_in(list, "epoch"));

	c->now_s = now_s;
	if (contacts_is_blocked(q, c->account))
		c->time_s = c->replaced_s = get_number(q, DB_VALUE_BLOCK_TIME, c->account);
	if (c->status == STATUS_BLOCKED && (!contacts_is_blocked(q, c->account) || restored))
		c->time_s = now_s == c->time_s ? now_s + 1 : now_s;
	while (c->status == STATUS_BLOCKED && lifted_s(q, c->account, c->time_s))
		c->time_s++;
}

/* Records the end of the block from `blocked_s` in CRDT_UNBLOCKED or CRDT_REBLOCKED. */
static void record_end(const struct contact_op *c, unsigned table, uint64_t blocked_s,
		       uint64_t time_s)
{
	struct crdt delta;
	uint8_t key[12];

	crdt_init(&delta);
	crdt_raise(&delta, table, block_key(key, c->account, blocked_s), time_s);
	account_state_update(c->op.q->sessions, &delta, NULL);
	crdt_release(&delta);
}

/* Other writes must not prevent a block, so the last attempt has no condition. */
static void on_version_fetched(struct runtime_op *op, const struct runtime_response *r)
{
	struct contact_op *c = (struct contact_op *)op;

	if (!r->ok) {
		runtime_op_fail_response(op, r, "cannot update the contact");
		return;
	}
	store_list(op->q, r->json);
	choose_times(c, r->json);
	c->headers[0] = 0;
	if (c->conflicts < IF_MATCH_CONFLICTS_MAX)
		if_match_headers(c->headers, r);
	request_status(c, on_block_response);
}

static void on_block_response(struct runtime_op *op, const struct runtime_response *r)
{
	struct contact_op *c = (struct contact_op *)op;

	if (r->status == 412 && c->conflicts++ < IF_MATCH_CONFLICTS_MAX) {
		request_list(op, on_version_fetched);
		return;
	}
	if (!r->ok) {
		runtime_op_fail_response(op, r, "cannot update the contact");
		return;
	}
	set_status(op->q, c->account, c->status);
	if (c->status == STATUS_BLOCKED)
		set_number(op->q, DB_VALUE_BLOCK_TIME, c->account, c->time_s);
	else if (c->time_s)
		record_end(c, CRDT_UNBLOCKED, c->time_s, c->now_s);
	if (c->replaced_s && c->replaced_s != c->time_s)
		record_end(c, CRDT_REBLOCKED, c->replaced_s, c->time_s);
	share_status(op->q, c->account, c->status);
	runtime_op_succeed(op);
}

int quipu_block(struct quipu *q, uint64_t account, bool blocked, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct contact_op),
						     .needs = RUNTIME_ACTIVE | RUNTIME_DEVICE };
	struct contact_op *c;

	if (!account || is_group_id(account) || account == q->account)
		return runtime_op_reject(user, QUIPU_ERR_INVALID, "contacts",
					 "cannot block or unblock %s",
					 is_group_id(account) ? "a group" : "your own account");
	c = runtime_op_start(q, &type, user);
	if (!c)
		return user->error.code;
	c->account = account;
	c->status = blocked ? STATUS_BLOCKED : status_without_block(q, account);
	request_list(&c->op, on_version_fetched);
	return QUIPU_OK;
}

/* ---- Accepting named accounts, and repairing a restore ----------------------------------- */

/* Returns true if a restore has brought back a block that the user has lifted. */
static bool must_unblock(struct quipu *q, uint64_t account)
{
	return sessions_is_after_restore(q->sessions) && contacts_is_blocked(q, account) &&
	       block_is_outdated(q, account);
}

static bool must_accept(struct quipu *q, uint64_t id)
{
	return id && !is_group_id(id) && id != q->account && contacts_is_saved(q, id) &&
	       !get_status(q, id);
}

static bool needs_request(struct quipu *q, uint64_t id)
{
	return get_status(q, id) & STATUS_LOST || must_unblock(q, id) || must_accept(q, id);
}

/* Appends the IDs (u64) for which the server needs a request. Lost groups precede lost blocks,
 * because the server drops the records of a group that a blocked account has added this one to. */
static void list_todo(struct quipu *q, struct buf *todo)
{
	const struct crdt *state = runtime_account_state(q);
	struct buf ids = BUF_INIT;

	select_accounts(q, STATUS_BLOCKED | STATUS_LOST, &ids);
	for (size_t at = 0; at < ids.len; at += 8) {
		uint64_t id = get_u64(ids.data + at);

		if (is_group_id(id) ? needs_request(q, id) : must_unblock(q, id))
			buf_u64(todo, id);
	}
	buf_release(&ids);
	select_accounts(q, STATUS_LOST, todo);
	for (size_t i = crdt_first(state, CRDT_NAME);
	     i < state->n && state->entries[i]->table == CRDT_NAME; i++)
		if (must_accept(q, get_be64(state->entries[i]->key.data)))
			buf_u64(todo, get_be64(state->entries[i]->key.data));
}

static bool has_todo(struct quipu *q)
{
	struct buf todo = BUF_INIT;
	size_t len;

	list_todo(q, &todo);
	len = todo.len;
	buf_release(&todo);
	return len;
}

/* Returns the next ID that still needs a request, or 0. */
static uint64_t next_todo(struct contact_op *c)
{
	struct quipu *q = c->op.q;

	while (!db_error(q->db)) {
		uint64_t id;

		if (c->todo_offset == c->todo.len) {
			c->todo_offset = c->todo.len = 0;
			list_todo(q, &c->todo);
			if (!c->todo.len)
				break;
		}
		id = get_u64(c->todo.data + c->todo_offset);
		c->todo_offset += 8;
		/* The user may have left on another device, and may have been invited again. */
		if (is_group_id(id) && !(sessions_group_has_member(q->sessions, id, q->account) &&
					 runtime_consent(q, id) == SESSIONS_ACCEPTED)) {
			set_number(q, DB_VALUE_LIMITED_SINCE, id, 0);
			set_status(q, id, 0);
		}
		if (needs_request(q, id))
			return id;
	}
	return 0;
}

/* on_poll() decides when the work may go on. */
static void restart_later(struct runtime_op *op)
{
	op->q->contact_list->outdated = true;
	runtime_op_succeed(op);
}

static void retry_later(struct runtime_op *op, const struct runtime_response *r)
{
	struct backoff *backoff = &op->q->contact_list->backoff;

	if (r->status && !backoff->failures)
		runtime_warn(op->q, QUIPU_ERR_SERVER, "contacts",
			     "cannot add a contact on the server: HTTP status %u %s", r->status,
			     r->problem);
	backoff_fail(backoff, op->q);
	restart_later(op);
}

static void on_accepted(struct runtime_op *op, const struct runtime_response *r);

static void choose_next(struct contact_op *c)
{
	struct quipu *q = c->op.q;

	c->account = next_todo(c);
	c->time_s = get_number(q, DB_VALUE_BLOCK_TIME, c->account);
	if (must_unblock(q, c->account))
		c->status = status_without_block(q, c->account);
	else
		c->status = contacts_is_blocked(q, c->account) ? STATUS_BLOCKED : STATUS_ACCEPTED;
}

/* The write is conditional, so that it cannot undo a block that another device has just made. */
static void accept_next(struct contact_op *c, const struct runtime_response *r)
{
	char headers[IF_MATCH_SIZE];

	choose_next(c);
	/* A write that has changed nothing returns no version, and the previous one stays. */
	if (r->ok && if_match_headers(headers, r))
		memcpy(c->headers, headers, sizeof headers);
	if (is_group_id(c->account)) {
		request_acceptance(c, on_accepted);
	} else if (c->account) {
		request_status(c, on_accepted);
	} else {
		if (get_number(c->op.q, DB_VALUE_BLOCKS_RETURNED, 0) == UINT64_MAX)
			set_number(c->op.q, DB_VALUE_BLOCKS_RETURNED, 0,
				   runtime_server_time_ms(c->op.q) + CLOCK_ERROR_MS);
		c->op.q->contact_list->backoff = (struct backoff){ 0 };
		runtime_op_succeed(&c->op);
	}
}

static void on_list_fetched(struct runtime_op *op, const struct runtime_response *r)
{
	struct contact_op *c = (struct contact_op *)op;

	c->todo_offset = c->todo.len = 0;
	if (r->ok && predates_restore(op->q, number_in(r->json, "epoch")))
		retry_later(op, &(struct runtime_response){ 0 });
	else if (r->ok && store_list(op->q, r->json))
		accept_next(c, r);
	else
		retry_later(op, r);
}

static void on_accepted(struct runtime_op *op, const struct runtime_response *r)
{
	struct contact_op *c = (struct contact_op *)op;

	if (r->status == 412 && ++c->conflicts < IF_MATCH_CONFLICTS_MAX) {
		request_list(op, on_list_fetched);
		return;
	}
	if (r->status == 412 || client_status_is_transient(r->status)) {
		retry_later(op, r);
		return;
	}
	if (!r->ok)
		runtime_warn(op->q, QUIPU_ERR_SERVER,
			     strcmp(r->problem, "contacts-full") == 0 ? r->problem : "contacts",
			     "cannot add contact %016" PRIx64 " on the server: %s", c->account,
			     *r->detail ? r->detail : r->problem);
	c->conflicts = 0;
	if (is_group_id(c->account))
		set_status(op->q, c->account, 0);
	else if (c->status != STATUS_BLOCKED && block_is_outdated(op->q, c->account))
		set_status(op->q, c->account, r->ok ? c->status : STATUS_REFUSED);
	else if (contacts_is_blocked(op->q, c->account))
		set_status(op->q, c->account, STATUS_BLOCKED);
	else
		set_status(op->q, c->account, r->ok ? STATUS_ACCEPTED : STATUS_REFUSED);
	accept_next(c, r);
}

static void release_accept(struct runtime_op *op)
{
	buf_release(&((struct contact_op *)op)->todo);
	op->q->contact_list->running = op->q->contact_list->checked = false;
	runtime_wake(op->q);
}

static void on_poll(struct quipu *q)
{
	static const struct runtime_op_type type = { .size = sizeof(struct contact_op),
						     .needs = RUNTIME_ACTIVE | RUNTIME_DEVICE,
						     .resume = restart_later,
						     .release = release_accept };
	struct contact_list *list = q->contact_list;
	struct runtime_op *op;
	const uint64_t *checksums;
	uint64_t checksum;

	if (list->running || !runtime_wants_connection(q))
		return;
	checksums = runtime_account_state(q)->checksums;
	checksum = (checksums[CRDT_NAME] * 31 + checksums[CRDT_UNBLOCKED]) * 31 +
		   checksums[CRDT_REBLOCKED];
	if (!list->checked || list->checksum != checksum) {
		forget_ended_blocks(q);
		list->checked = true;
		list->checksum = checksum;
		list->pending = list->outdated || has_todo(q);
	}
	if (!list->pending || !backoff_elapsed(&list->backoff, q) || !runtime_is_connected(q) ||
	    key_log_expects_restore(q->sessions))
		return;
	/* The inbox may hold later decisions than those that are to be returned. */
	if (sessions_is_after_restore(q->sessions) && delivery_state(q->engine) != DELIVERY_LIVE)
		return;
	op = runtime_op_start(q, &type, NULL);
	list->running = op != NULL;
	list->outdated = false;
	if (op)
		request_list(op, on_list_fetched);
}

/* ---- Module ------------------------------------------------------------------------------- */

static void on_open(struct quipu *q)
{
	q->contact_list = runtime_alloc(q, sizeof *q->contact_list);
}

static void on_delivery(struct quipu *q, const struct delivery_event *ev, const struct content *c)
{
	if (ev->type == DELIVERY_EV_RECORD && c)
		on_record(q, ev->record, c);
	if (ev->type == DELIVERY_EV_STATE && ev->state == DELIVERY_LIVE)
		q->contact_list->backoff = (struct backoff){ 0 };
}

/* Where the server and the copy differ, a block takes precedence, unless it is outdated. */
static void on_sessions(struct quipu *q, const struct sessions_event *ev)
{
	struct buf ids = BUF_INIT;

	if (ev->type != SESSIONS_EV_RESTORED)
		return;
	select_accounts(q, STATUS_ACCEPTED | STATUS_BLOCKED, &ids);
	for (const uint8_t *id = ids.data; id < ids.data + ids.len; id += 8)
		set_status(q, get_u64(id), get_status(q, get_u64(id)) | STATUS_LOST);
	set_number(q, DB_VALUE_BLOCKS_RETURNED, 0, UINT64_MAX);
	q->contact_list->outdated = true;
	buf_release(&ids);
}

static uint64_t deadline_us(struct quipu *q)
{
	return backoff_deadline_us(&q->contact_list->backoff, q);
}

static bool is_busy(struct quipu *q)
{
	const struct contact_list *list = q->contact_list;

	return !list->backoff.failures && (list->running || list->pending);
}

const struct runtime_module contact_list_module = {
	.open = on_open,
	.started = on_started,
	.on_delivery = on_delivery,
	.on_sessions = on_sessions,
	.poll = on_poll,
	.deadline_us = deadline_us,
	.busy = is_busy,
};

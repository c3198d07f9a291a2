/* Link requests, through which a new device joins an account.
 *
 * The new device posts its public keys under a random ID. The account's primary device claims
 * the request, and the two exchange messages. This file treats all of them as opaque bytes. It also
 * holds the queue that expires link requests and phone number verifications.
 *
 * fsm_checked_deadline() returns a stored time, or 0 (long past) if it lies so far in the future
 * that the clock must have been wrong when it was written. */
#include "services/auth/link_request.h"
#include "services/auth/rows.h"

/* A row of T_LINK_REQUEST. */
struct link_row {
	uint64_t expires_ms; /* Unix time */
	uint64_t account;    /* 0 until claimed */
	uint16_t keys_len, message_len[AUTH_LINK_STEPS];
	uint8_t refused; /* 1 if a user has refused the link */
	uint8_t data[];	 /* the keys, then the messages */
} PACKED;

static bool request_expired(const struct fsm *m, const struct link_row *row)
{
	return fsm_checked_deadline(m, row->expires_ms, AUTH_LINK_MS) <= m->time_ms;
}

/* Returns true if a link request or verification row can be deleted. A verification row must stay
 * until its rate limit has refilled (`full_ms`) and all of its codes have expired. */
static bool row_expired(struct fsm *m, uint32_t table, const uint8_t key[16])
{
	const void *row = row_get(m->store, table, key, 16, NULL);
	const struct verify_row *verify = row;
	unsigned i;

	if (!row || table == T_LINK_REQUEST)
		return !row || request_expired(m, row);
	if (verify->full_ms > m->time_ms)
		return false;
	for (i = 0; i < AUTH_SESSIONS; i++)
		if (verify->slots[i].expires_ms > m->time_ms)
			return false;
	return true;
}

/* Deleting a frozen row would let requests for other slots prolong the pause of a slot move. */
static bool row_is_frozen(const struct fsm *m, uint32_t table, const uint8_t key[16])
{
	uint64_t routing_key = table == T_LINK_REQUEST ? auth_link_shard_key(key) :
							 auth_number_shard_key(key);

	return fsm_key_state(m, routing_key) == SLOT_FROZEN;
}

static void put_expiry_entry(struct fsm *m, uint64_t position, uint32_t table,
			     const uint8_t key[16], uint64_t time_ms)
{
	struct expiry_row *row = row_put_id(m->store, T_AUTH_EXPIRY, position, sizeof *row);

	row->time_ms = time_ms;
	row->table = table;
	memcpy(row->key, key, 16);
}

/* Queues a row for an expiry check at time_ms, and processes up to two due entries, so that expired
 * rows are deleted without a timer. A row that is still in use is queued again.
 *
 * The queue's entries are keyed by position, from 1. Key 0 holds the first and the end position. A
 * FIFO is sufficient: lifetimes are similar, so an entry is delayed by at most AUTH_CODE_MS. */
void auth_schedule_expiry(struct fsm *m, uint32_t table, const uint8_t key[16], uint64_t time_ms)
{
	uint64_t bounds_key = 0, first, end;
	uint8_t *bounds, due_key[16];
	uint32_t due_table;
	unsigned i;

	bounds = row_get(m->store, T_AUTH_EXPIRY, &bounds_key, 8, NULL);
	first = bounds ? get_u64(bounds) : 1;
	end = bounds ? get_u64(bounds + 8) : 1;
	put_expiry_entry(m, end++, table, key, time_ms);
	for (i = 0; i < 2; i++) {
		struct expiry_row *row = row_get_id(m->store, T_AUTH_EXPIRY, first, NULL);

		/* The row can be missing only if the store is corrupt. */
		if (!row || fsm_checked_deadline(m, row->time_ms, AUTH_CODE_MS) > m->time_ms)
			break;
		due_table = row->table;
		memcpy(due_key, row->key, 16);
		row_del_id(m->store, T_AUTH_EXPIRY, first);
		first++;
		if (row_expired(m, due_table, due_key) && !row_is_frozen(m, due_table, due_key))
			row_del(m->store, due_table, due_key, 16);
		else
			put_expiry_entry(m, end++, due_table, due_key, m->time_ms + AUTH_CODE_MS);
	}
	bounds = row_put(m->store, T_AUTH_EXPIRY, &bounds_key, 8, 16);
	put_u64(bounds, first);
	put_u64(bounds + 8, end);
}

/* Returns NULL if the request does not exist or has expired. */
static struct link_row *get_live_request(struct fsm *m, const uint8_t id[16], uint32_t *len)
{
	struct link_row *row = row_get(m->store, T_LINK_REQUEST, id, 16, len);

	return row && !request_expired(m, row) ? row : NULL;
}

static struct bytes stored_keys(const struct link_row *row)
{
	return bytes_of(row->data, row->keys_len);
}

static struct bytes stored_message(const struct link_row *row, unsigned step)
{
	size_t offset = row->keys_len;

	for (unsigned i = 0; i < step; i++)
		offset += row->message_len[i];
	return bytes_of(row->data + offset, row->message_len[step]);
}

OP_HANDLER(auth_create_link)
{
	struct link_row *row = row_get(m->store, T_LINK_REQUEST, req->link_id, 16, NULL);

	/* IDs are random, so this is either a retry or an attempt to overwrite the request. */
	if (row)
		return bytes_equal(stored_keys(row), req->keys) ? ST_OK : ST_EXISTS;
	auth_schedule_expiry(m, T_LINK_REQUEST, req->link_id, m->time_ms + AUTH_LINK_MS);
	row = row_put(m->store, T_LINK_REQUEST, req->link_id, 16,
		      sizeof *row + (uint32_t)req->keys.len);
	row->expires_ms = m->time_ms + AUTH_LINK_MS;
	row->keys_len = (uint16_t)req->keys.len;
	memcpy(row->data, req->keys.data, req->keys.len);
	return ST_OK;
}

OP_HANDLER(auth_claim_link)
{
	struct link_row *row = get_live_request(m, req->link_id, NULL);

	/* Do not reveal that another account has claimed the request. */
	if (!row || (row->account && row->account != req->account))
		return ST_NOT_FOUND;
	if (row->refused)
		return ST_FORBIDDEN;
	row->account = req->account;
	row_dirty(m->store, row);
	res->keys = stored_keys(row);
	return ST_OK;
}

static bool may_send(const struct link_row *row, unsigned step, uint64_t account)
{
	if (step != AUTH_LINK_OFFER && !row->message_len[step - 1])
		return false;
	if (step == AUTH_LINK_ACCEPTANCE)
		return true;
	return account && (!row->account || row->account == account);
}

OP_HANDLER(auth_relay_link)
{
	uint32_t len;
	struct link_row *row = get_live_request(m, req->link_id, &len);

	if (!row || !may_send(row, req->step, req->account))
		return ST_NOT_FOUND;
	if (row->refused)
		return ST_FORBIDDEN;
	if (row->message_len[req->step])
		return bytes_equal(stored_message(row, req->step), req->message) ? ST_OK :
										   ST_EXISTS;
	row = row_put(m->store, T_LINK_REQUEST, req->link_id, 16, len + (uint32_t)req->message.len);
	memcpy(row->data + (len - sizeof *row), req->message.data, req->message.len);
	row->message_len[req->step] = (uint16_t)req->message.len;
	row->expires_ms = m->time_ms + AUTH_LINK_MS;
	if (req->step == AUTH_LINK_OFFER)
		row->account = req->account;
	return ST_OK;
}

OP_HANDLER(auth_refuse_link)
{
	struct link_row *row = get_live_request(m, req->link_id, NULL);

	if (!row)
		return ST_NOT_FOUND;
	if (row->message_len[AUTH_LINK_GRANT])
		return ST_EXISTS;
	row->refused = 1;
	row_dirty(m->store, row);
	return ST_OK;
}

OP_HANDLER(auth_get_link)
{
	const struct link_row *row = row_get(m->store, T_LINK_REQUEST, req->link_id, 16, NULL);

	if (!row)
		return ST_NOT_FOUND;
	if (row->refused)
		return ST_FORBIDDEN;
	res->expires_ms = row->expires_ms;
	res->keys = stored_keys(row);
	res->offer = stored_message(row, AUTH_LINK_OFFER);
	res->acceptance = stored_message(row, AUTH_LINK_ACCEPTANCE);
	res->grant = stored_message(row, AUTH_LINK_GRANT);
	return ST_OK;
}

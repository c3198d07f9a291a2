/* Stores an account's encrypted profile and the encrypted snapshot of its devices' shared state
 * (contact.h). The server cannot decrypt either.
 *
 * The state is stored in parts, in one of two slots. An upload fills the unused slot, and its
 * commit makes that slot the current one.
 *
 * A part is a chunk of at most CONTACT_PART_MAX bytes, which fits into one command. The client
 * identifies each upload by a random ID. Both objects have a version, which a change can
 * require. */
#include "services/contact/encrypted_state.h"
#include "base/codec/big_endian.h"
#include "services/contact/contact_fsm.h"

/* The account state is double-buffered: one slot holds the current parts while an upload fills
 * the other. */
struct state_row {
	uint64_t version;
	uint64_t upload;      /* ID of the upload that produced the current state */
	uint64_t next_upload; /* ID of the upload in progress, or 0 */
	uint32_t size;	      /* of the current state; 0 if there is none */
	uint32_t slot;	      /* the current slot: 0 or 1 */
} PACKED;

static int finish_change(struct fsm *m, uint64_t account)
{
	contact_ensure_row(m, account);
	return ST_OK;
}

/* ---- A profile row is a u64 version followed by the ciphertext. -------------------------- */

OP_HANDLER(contact_set_profile)
{
	uint64_t account = req->caller.account;
	uint32_t len;
	uint8_t *row = row_get_id(m->store, T_PROFILE, account, &len);

	if (!row)
		len = 8;
	if (req->profile.len > CONTACT_PROFILE_MAX)
		return ST_TOO_LARGE;
	res->version = row ? get_u64(row) : 0;
	if (bytes_equal(bytes_of(row ? row + 8 : NULL, len - 8), req->profile))
		return finish_change(m, account); /* a retry must not fail the version check */
	if (!contact_version_matches(req->expect, res->version, len > 8))
		return ST_IF_MATCH;
	row = row_put_id(m->store, T_PROFILE, account, 8 + (uint32_t)req->profile.len);
	put_u64(row, ++res->version);
	if (req->profile.len)
		memcpy(row + 8, req->profile.data, req->profile.len);
	return finish_change(m, account);
}

OP_HANDLER(contact_get_profile)
{
	bool blocked = contact_is_blocked(m, req->account, req->requester);
	uint32_t len;
	const uint8_t *row = row_get_id(m->store, T_PROFILE, req->account, &len);

	if (blocked || !row || len == 8)
		return ST_NOT_FOUND;
	res->version = get_u64(row);
	res->profile = bytes_of(row + 8, len - 8);
	return ST_OK;
}

static void part_key(uint8_t key[10], uint64_t account, uint32_t slot, uint64_t part)
{
	put_be64(key, account);
	key[8] = (uint8_t)slot;
	key[9] = (uint8_t)part;
}

static uint8_t *part_row(struct fsm *m, uint64_t account, uint32_t slot, uint64_t part,
			 uint32_t *len)
{
	uint8_t key[10];

	part_key(key, account, slot, part);
	return row_get(m->store, T_ACCOUNT_STATE_PART, key, 10, len);
}

/* Deletes the slot's parts from index `from` on. */
static void delete_parts(struct fsm *m, uint64_t account, uint32_t slot, uint64_t from)
{
	uint8_t key[10];
	uint32_t len;

	for (; from < CONTACT_PARTS; from++) {
		if (!part_row(m, account, slot, from, &len))
			continue;
		part_key(key, account, slot, from);
		row_del(m->store, T_ACCOUNT_STATE_PART, key, 10);
	}
}

OP_HANDLER(contact_upload_state)
{
	uint64_t account = req->caller.account;
	struct state_row *row;
	uint8_t key[10];
	uint32_t unused_slot;

	row = row_get_id(m->store, T_ACCOUNT_STATE, account, NULL);
	if (!row)
		row = row_put_id(m->store, T_ACCOUNT_STATE, account, sizeof *row);
	if (row->upload == req->upload)
		return ST_OK; /* a late retry of a committed upload */
	unused_slot = !row->slot;
	if (row->next_upload != req->upload) {
		if (req->index)
			return ST_CHANGED; /* another upload has started since */
		row->next_upload = req->upload;
		row_dirty(m->store, row);
		delete_parts(m, account, unused_slot, 0);
	}
	part_key(key, account, unused_slot, req->index);
	row_set(m->store, T_ACCOUNT_STATE_PART, key, 10, req->part.data, req->part.len);
	return finish_change(m, account);
}

/* Returns true if the slot holds every part of a state of this size, each with the right
 * length. */
static bool parts_complete(struct fsm *m, uint64_t account, uint32_t slot, uint64_t bytes)
{
	uint64_t part;
	uint32_t len;

	for (part = 0; bytes; part++) {
		uint64_t expected = bytes < CONTACT_PART_MAX ? bytes : CONTACT_PART_MAX;

		if (!part_row(m, account, slot, part, &len) || len != expected)
			return false;
		bytes -= expected;
	}
	return true;
}

OP_HANDLER(contact_commit_state)
{
	uint64_t account = req->caller.account;
	uint32_t old_slot;
	struct state_row *row = row_get_id(m->store, T_ACCOUNT_STATE, account, NULL);

	if (req->size > CONTACT_STATE_MAX)
		return ST_TOO_LARGE;
	if (!row)
		row = row_put_id(m->store, T_ACCOUNT_STATE, account, sizeof *row);
	res->version = row->version;
	if (row->upload == req->upload)
		return ST_OK; /* a retry */
	if (!contact_version_matches(req->expect, res->version, row->size))
		return ST_IF_MATCH;
	old_slot = row->slot;
	if (req->size && row->next_upload != req->upload)
		return ST_CHANGED;
	if (!parts_complete(m, account, !old_slot, req->size))
		return ST_BAD_REQUEST;
	delete_parts(m, account, old_slot, 0);
	delete_parts(m, account, !old_slot, (req->size + CONTACT_PART_MAX - 1) / CONTACT_PART_MAX);
	row = row_get_id(m->store, T_ACCOUNT_STATE, account, NULL);
	row->version = ++res->version;
	row->upload = req->upload;
	row->next_upload = 0;
	row->size = (uint32_t)req->size;
	row->slot = !old_slot;
	row_dirty(m->store, row);
	return finish_change(m, account);
}

OP_HANDLER(contact_get_state)
{
	const uint8_t *part;
	uint32_t len;
	const struct state_row *row = row_get_id(m->store, T_ACCOUNT_STATE, req->caller.account,
						 &len);

	res->size = row ? row->size : 0;
	if (!res->size || req->index >= (res->size + CONTACT_PART_MAX - 1) / CONTACT_PART_MAX)
		return ST_NOT_FOUND;
	res->version = row->version;
	part = part_row(m, req->caller.account, row->slot, req->index, &len);
	if (!part) /* the store is corrupt */
		return ST_NOT_FOUND;
	res->part = bytes_of(part, len);
	return ST_OK;
}

/* Deletes the profile and the state. Their versions are incremented rather than reset, so that a
 * delayed update fails its version check. */
void encrypted_state_clear(struct fsm *m, uint64_t account)
{
	const uint8_t *profile = row_get_id(m->store, T_PROFILE, account, NULL);
	struct state_row *row;

	if (profile) {
		uint64_t version = get_u64(profile) + 1;

		put_u64(row_put_id(m->store, T_PROFILE, account, 8), version);
	}
	row = row_get_id(m->store, T_ACCOUNT_STATE, account, NULL);
	if (!row)
		return;
	row->version++;
	row->upload = 0;
	row->next_upload = 0;
	row->size = 0;
	row_dirty(m->store, row);
	delete_parts(m, account, 0, 0);
	delete_parts(m, account, 1, 0);
}

/* Stores an account's encrypted profile and the encrypted snapshot of its devices' shared state
 * (contact.h). The server cannot decrypt either.
 *
 * The state is stored in parts, in one of two slots. An upload fills the unused slot, and its
 * commit makes that slot the current one.
 *
 * A part is a chunk of at most CONTACT_PART_MAX bytes, which fits into one command. The client
 * identifies each upload by a random ID: SR_UPLOAD is the committed one, and SR_NEXT is the one in
 * progress. Both objects have a version, which a change can require and which r->n returns. */
#include "services/account/contact_impl.h"
#include "base/assert.h"
#include "base/codec/big_endian.h"

static uint8_t *get_account_keyed_row(struct fsm *m, unsigned table, uint64_t account,
				      uint32_t *len)
{
	uint64_t key = __builtin_bswap64(account);

	return row_get(m->store, table, &key, 8, len);
}

/* ---- A profile row is a u64 version followed by the ciphertext. -------------------------- */

static int store_profile(struct fsm *m, uint64_t account, const struct contact_cmd *request,
			 struct result *r)
{
	uint64_t key = __builtin_bswap64(account);
	uint32_t len;
	uint8_t *row = get_account_keyed_row(m, T_PROFILE, account, &len);

	if (!row)
		len = 8;
	if (request->bytes_len > CONTACT_PROFILE_MAX)
		return ST_TOO_LARGE;
	r->n = row ? get_u64(row) : 0;
	if (len - 8 == request->bytes_len &&
	    (!request->bytes_len || memcmp(row + 8, request->bytes, request->bytes_len) == 0)) {
		r->dup = true;
		return ST_OK;
	}
	if (!contact_version_matches(request, r->n, len > 8))
		return ST_IF_MATCH;
	row = row_put(m->store, T_PROFILE, &key, 8, 8 + request->bytes_len);
	put_u64(row, ++r->n);
	if (request->bytes_len)
		memcpy(row + 8, request->bytes, request->bytes_len);
	row_dirty(m->store, row);
	return ST_OK;
}

int encrypted_state_read_profile(struct fsm *m, uint64_t account, struct buf *out)
{
	uint32_t len;
	const uint8_t *row = get_account_keyed_row(m, T_PROFILE, account, &len);

	if (!row || len == 8)
		return ST_NOT_FOUND;
	buf_put(out, row, len);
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

/* Stores part number request->n in the unused slot. Part 0 of a new upload replaces any upload in
 * progress. */
static int store_part(struct fsm *m, uint64_t account, const struct contact_cmd *request)
{
	uint64_t account_key = __builtin_bswap64(account);
	uint8_t *row, key[10];
	uint32_t len, unused_slot;

	if (!request->upload || !request->bytes_len || request->n >= CONTACT_PARTS)
		return ST_BAD_REQUEST;
	row = get_account_keyed_row(m, T_ACCOUNT_STATE, account, &len);
	if (!row)
		row = row_put(m->store, T_ACCOUNT_STATE, &account_key, 8, STATE_ROW);
	if (get_u64(row + SR_UPLOAD) == request->upload)
		return ST_OK; /* a late retry of a committed upload */
	unused_slot = !get_u32(row + SR_SLOT);
	if (get_u64(row + SR_NEXT) != request->upload) {
		if (request->n)
			return ST_CHANGED; /* another upload has started since */
		put_u64(row + SR_NEXT, request->upload);
		row_dirty(m->store, row);
		delete_parts(m, account, unused_slot, 0);
	}
	part_key(key, account, unused_slot, request->n);
	row = row_put(m->store, T_ACCOUNT_STATE_PART, key, 10, request->bytes_len);
	memcpy(row, request->bytes, request->bytes_len);
	row_dirty(m->store, row);
	return ST_OK;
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

/* Makes the upload, of request->n bytes, the current state. A size of 0 deletes the state. */
static int commit_state(struct fsm *m, uint64_t account, const struct contact_cmd *request,
			struct result *r)
{
	uint64_t account_key = __builtin_bswap64(account);
	uint32_t len, old_slot;
	uint8_t *row = get_account_keyed_row(m, T_ACCOUNT_STATE, account, &len);

	if (!request->upload)
		return ST_BAD_REQUEST;
	if (request->n > CONTACT_STATE_MAX)
		return ST_TOO_LARGE;
	if (!row)
		row = row_put(m->store, T_ACCOUNT_STATE, &account_key, 8, STATE_ROW);
	r->n = get_u64(row + SR_VERSION);
	if (get_u64(row + SR_UPLOAD) == request->upload) {
		r->dup = true;
		return ST_OK;
	}
	if (!contact_version_matches(request, r->n, get_u32(row + SR_BYTES)))
		return ST_IF_MATCH;
	old_slot = get_u32(row + SR_SLOT);
	if (request->n && get_u64(row + SR_NEXT) != request->upload)
		return ST_CHANGED;
	if (!parts_complete(m, account, !old_slot, request->n))
		return ST_BAD_REQUEST;
	delete_parts(m, account, old_slot, 0);
	delete_parts(m, account, !old_slot, (request->n + CONTACT_PART_MAX - 1) / CONTACT_PART_MAX);
	row = get_account_keyed_row(m, T_ACCOUNT_STATE, account, &len);
	put_u64(row + SR_VERSION, ++r->n);
	put_u64(row + SR_UPLOAD, request->upload);
	put_u64(row + SR_NEXT, 0);
	put_u32(row + SR_BYTES, (uint32_t)request->n);
	put_u32(row + SR_SLOT, !old_slot);
	row_dirty(m->store, row);
	return ST_OK;
}

/* Appends the state's version (u64), its total size (u32) and one part to `out`. */
int encrypted_state_read_part(struct fsm *m, uint64_t account, uint8_t part, struct buf *out)
{
	uint32_t len, bytes, slot;
	const uint8_t *row = get_account_keyed_row(m, T_ACCOUNT_STATE, account, &len);

	bytes = row ? get_u32(row + SR_BYTES) : 0;
	if (!bytes || part >= (bytes + CONTACT_PART_MAX - 1) / CONTACT_PART_MAX)
		return ST_NOT_FOUND;
	buf_u64(out, get_u64(row + SR_VERSION));
	buf_u32(out, bytes);
	slot = get_u32(row + SR_SLOT);
	row = part_row(m, account, slot, part, &len);
	if (!row) /* the store is corrupt */
		return ST_NOT_FOUND;
	buf_put(out, row, len);
	return ST_OK;
}

int encrypted_state_apply(struct fsm *m, uint64_t account, const struct contact_cmd *request,
			  struct result *r)
{
	switch ((int)request->op) {
	case CONTACT_PROFILE:
		return store_profile(m, account, request, r);
	case CONTACT_PART:
		return store_part(m, account, request);
	}
	return commit_state(m, account, request, r);
}

/* Deletes the profile and the state. Their versions are incremented rather than reset, so that a
 * delayed update fails its version check. */
void encrypted_state_clear(struct fsm *m, uint64_t account)
{
	uint64_t key = __builtin_bswap64(account);
	uint32_t len;
	uint8_t *row = get_account_keyed_row(m, T_PROFILE, account, &len);

	if (row) {
		uint64_t version = get_u64(row) + 1;

		row = row_put(m->store, T_PROFILE, &key, 8, 8);
		put_u64(row, version);
		row_dirty(m->store, row);
	}
	row = get_account_keyed_row(m, T_ACCOUNT_STATE, account, &len);
	if (!row)
		return;
	put_u64(row + SR_VERSION, get_u64(row + SR_VERSION) + 1);
	put_u64(row + SR_UPLOAD, 0);
	put_u64(row + SR_NEXT, 0);
	put_u32(row + SR_BYTES, 0);
	row_dirty(m->store, row);
	delete_parts(m, account, 0, 0);
	delete_parts(m, account, 1, 0);
}

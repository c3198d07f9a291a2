/* What an account keeps sealed in its shard: its profile, for those who have the key, and
 * the snapshot of its devices' common state.  Nobody here can read either. */
#include "services/account/contact_impl.h"
#include "base/assert.h"

static uint8_t *row_of(struct machine *m, unsigned table, uint64_t account, uint32_t *len)
{
	uint64_t key = __builtin_bswap64(account);

	return row_get(m->store, table, &key, 8, len);
}

/* ---- profile: version u64, bytes ------------------------------------------------------ */

static int profile_put(struct machine *m, uint64_t account, const struct contact *x,
		       struct result *r)
{
	uint64_t key = __builtin_bswap64(account);
	uint32_t len;
	uint8_t *row = row_of(m, T_PROFILE, account, &len);

	if (!row)
		len = 8;
	if (x->bytes_len > CONTACT_PROFILE_MAX)
		return ST_TOO_LARGE;
	r->n = row ? get_u64(row) : 0;
	if (len - 8 == x->bytes_len &&
	    (!x->bytes_len || memcmp(row + 8, x->bytes, x->bytes_len) == 0)) {
		r->dup = true;
		return ST_OK;
	}
	if (!contact_expected(x, r->n, len > 8))
		return ST_IF_MATCH;
	row = row_put(m->store, T_PROFILE, &key, 8, 8 + x->bytes_len);
	put_u64(row, ++r->n);
	if (x->bytes_len)
		memcpy(row + 8, x->bytes, x->bytes_len);
	row_dirty(m->store, row);
	return ST_OK;
}

int machine_sealed_profile(struct machine *m, uint64_t account, struct buf *out)
{
	uint32_t len;
	const uint8_t *row = row_of(m, T_PROFILE, account, &len);

	if (!row || len == 8)
		return ST_NOT_FOUND;
	buf_put(out, row, len);
	return ST_OK;
}

/* ---- state ------------------------------------------------------------------------------ */

static void part_key(uint8_t key[10], uint64_t account, uint32_t place, uint64_t part)
{
	account = __builtin_bswap64(account);
	memcpy(key, &account, 8);
	key[8] = (uint8_t)place;
	key[9] = (uint8_t)part;
}

static uint8_t *part_row(struct machine *m, uint64_t account, uint32_t place, uint64_t part,
			 uint32_t *len)
{
	uint8_t key[10];

	part_key(key, account, place, part);
	return row_get(m->store, T_STATE_PART, key, 10, len);
}

static void parts_drop(struct machine *m, uint64_t account, uint32_t place, uint64_t from)
{
	uint8_t key[10];
	uint32_t len;

	for (; from < CONTACT_PARTS; from++) {
		if (!part_row(m, account, place, from, &len))
			continue;
		part_key(key, account, place, from);
		row_del(m->store, T_STATE_PART, key, 10);
	}
}

static int part_put(struct machine *m, uint64_t account, const struct contact *x)
{
	uint64_t id = __builtin_bswap64(account);
	uint8_t *row, key[10];
	uint32_t len, place;

	if (!x->upload || !x->bytes_len || x->n >= CONTACT_PARTS)
		return ST_BAD_REQUEST;
	row = row_of(m, T_STATE, account, &len);
	if (!row)
		row = row_put(m->store, T_STATE, &id, 8, STATE_ROW);
	if (get_u64(row + SR_UPLOAD) == x->upload)
		return ST_OK; /* late: it is in force already */
	place = !get_u32(row + SR_PLACE);
	if (get_u64(row + SR_NEXT) != x->upload) {
		if (x->n)
			return ST_CHANGED; /* another device has begun since */
		put_u64(row + SR_NEXT, x->upload);
		row_dirty(m->store, row);
		parts_drop(m, account, place, 0);
	}
	part_key(key, account, place, x->n);
	row = row_put(m->store, T_STATE_PART, key, 10, x->bytes_len);
	memcpy(row, x->bytes, x->bytes_len);
	row_dirty(m->store, row);
	return ST_OK;
}

/* Are the parts of so many bytes there, each as long as it has to be? */
static bool parts_whole(struct machine *m, uint64_t account, uint32_t place, uint64_t bytes)
{
	uint64_t part;
	uint32_t len;

	for (part = 0; bytes; part++) {
		uint64_t want = bytes < CONTACT_PART_MAX ? bytes : CONTACT_PART_MAX;

		if (!part_row(m, account, place, part, &len) || len != want)
			return false;
		bytes -= want;
	}
	return true;
}

static int state_put(struct machine *m, uint64_t account, const struct contact *x, struct result *r)
{
	uint64_t id = __builtin_bswap64(account);
	uint32_t len, place;
	uint8_t *row = row_of(m, T_STATE, account, &len);

	if (!x->upload)
		return ST_BAD_REQUEST;
	if (x->n > CONTACT_STATE_MAX)
		return ST_TOO_LARGE;
	if (!row)
		row = row_put(m->store, T_STATE, &id, 8, STATE_ROW);
	r->n = get_u64(row + SR_VERSION);
	if (get_u64(row + SR_UPLOAD) == x->upload) {
		r->dup = true;
		return ST_OK;
	}
	if (!contact_expected(x, r->n, get_u32(row + SR_BYTES)))
		return ST_IF_MATCH;
	place = get_u32(row + SR_PLACE);
	if (x->n && get_u64(row + SR_NEXT) != x->upload)
		return ST_CHANGED;
	if (!parts_whole(m, account, !place, x->n))
		return ST_BAD_REQUEST;
	parts_drop(m, account, place, 0);
	parts_drop(m, account, !place, (x->n + CONTACT_PART_MAX - 1) / CONTACT_PART_MAX);
	row = row_of(m, T_STATE, account, &len);
	put_u64(row + SR_VERSION, ++r->n);
	put_u64(row + SR_UPLOAD, x->upload);
	put_u64(row + SR_NEXT, 0);
	put_u32(row + SR_BYTES, (uint32_t)x->n);
	put_u32(row + SR_PLACE, !place);
	row_dirty(m->store, row);
	return ST_OK;
}

int machine_sealed_state(struct machine *m, uint64_t account, uint8_t part, struct buf *out)
{
	uint32_t len, bytes, place;
	const uint8_t *row = row_of(m, T_STATE, account, &len);

	bytes = row ? get_u32(row + SR_BYTES) : 0;
	if (!bytes || part >= (bytes + CONTACT_PART_MAX - 1) / CONTACT_PART_MAX)
		return ST_NOT_FOUND;
	buf_u64(out, get_u64(row + SR_VERSION));
	buf_u32(out, bytes);
	place = get_u32(row + SR_PLACE);
	row = part_row(m, account, place, part, &len);
	if (!row) /* damaged: store_check() has the word */
		return ST_NOT_FOUND;
	buf_put(out, row, len);
	return ST_OK;
}

/* ---- both ---------------------------------------------------------------------------------- */

int machine_sealed_apply(struct machine *m, uint64_t account, const struct contact *x,
			 struct result *r)
{
	switch ((int)x->op) {
	case CONTACT_PROFILE:
		return profile_put(m, account, x, r);
	case CONTACT_PART:
		return part_put(m, account, x);
	}
	return state_put(m, account, x, r);
}

/* Versions go on where they were: a device that comes back late loses the race. */
void machine_sealed_drop(struct machine *m, uint64_t account)
{
	uint64_t key = __builtin_bswap64(account);
	uint32_t len;
	uint8_t *row = row_of(m, T_PROFILE, account, &len);

	if (row) {
		uint64_t version = get_u64(row) + 1;

		row = row_put(m->store, T_PROFILE, &key, 8, 8);
		put_u64(row, version);
		row_dirty(m->store, row);
	}
	row = row_of(m, T_STATE, account, &len);
	if (!row)
		return;
	put_u64(row + SR_VERSION, get_u64(row + SR_VERSION) + 1);
	put_u64(row + SR_UPLOAD, 0);
	put_u64(row + SR_NEXT, 0);
	put_u32(row + SR_BYTES, 0);
	row_dirty(m->store, row);
	parts_drop(m, account, 0, 0);
	parts_drop(m, account, 1, 0);
}

/* The AUTH family in the shard of an offer's id: a device that has no account yet says
 * its keys there, one that has an account takes the offer and answers.  The bytes of
 * both are theirs.  And the queue of what ends by itself. */
#include "services/account/auth_impl.h"

/* ---- what ends by itself --------------------------------------------------------- */

static bool offer_expired(const struct machine *m, const uint8_t *row)
{
	return machine_deadline(m, get_u64(row + AL_EXPIRES), AUTH_LINK_MS) <= m->time_ms;
}

static bool is_over(struct machine *m, uint32_t table, const uint8_t key[16])
{
	uint32_t len;
	const uint8_t *row = row_get(m->store, table, key, 16, &len);
	unsigned i;

	if (!row || table == T_OFFER)
		return !row || offer_expired(m, row);
	if (get_u64(row + V_TAT) > m->time_ms)
		return false;
	for (i = 0; i < AUTH_SESSIONS; i++)
		if (get_u64(row + V_SET + i * VERIFY_SLOT + VS_EXPIRES) > m->time_ms)
			return false;
	return true;
}

static void due_put(struct machine *m, uint64_t at, uint32_t table, const uint8_t key[16],
		    uint64_t time_ms)
{
	uint64_t k = __builtin_bswap64(at);
	uint8_t *row = row_put(m->store, T_DUE, &k, 8, DUE_ROW);

	put_u64(row + DU_TIME, time_ms);
	put_u32(row + DU_TABLE, table);
	memcpy(row + DU_KEY, key, 16);
}

/* All wait equally long or are looked at too late by one such time, so that the order
 * of their coming will do. */
void auth_due(struct machine *m, uint32_t table, const uint8_t key[16], uint64_t time_ms)
{
	uint64_t zero = 0, first, end;
	uint8_t *head, old[16];
	uint32_t len, t;
	unsigned i;

	head = row_get(m->store, T_DUE, &zero, 8, &len);
	first = head ? get_u64(head) : 1;
	end = head ? get_u64(head + 8) : 1;
	due_put(m, end++, table, key, time_ms);
	for (i = 0; i < 2; i++) {
		uint64_t k = __builtin_bswap64(first);
		uint8_t *row = row_get(m->store, T_DUE, &k, 8, &len);

		/* Not there: damaged, which store_append() will say. */
		if (!row || machine_deadline(m, get_u64(row + DU_TIME), AUTH_CODE_MS) > m->time_ms)
			break;
		t = get_u32(row + DU_TABLE);
		memcpy(old, row + DU_KEY, 16);
		row_del(m->store, T_DUE, &k, 8);
		first++;
		if (is_over(m, t, old))
			row_del(m->store, t, old, 16);
		else
			due_put(m, end++, t, old, m->time_ms + AUTH_CODE_MS);
	}
	head = row_put(m->store, T_DUE, &zero, 8, 16);
	put_u64(head, first);
	put_u64(head + 8, end);
	row_dirty(m->store, head);
}

/* ---- offers ------------------------------------------------------------------------ */

static uint8_t *offer_row(struct machine *m, const struct auth *a, uint32_t *len)
{
	uint8_t *row = row_get(m->store, T_OFFER, a->id, 16, len);

	return row && !offer_expired(m, row) ? row : NULL;
}

void auth_offer(struct machine *m, const struct auth *a, struct result *r)
{
	uint32_t len;
	uint8_t *row = row_get(m->store, T_OFFER, a->id, 16, &len);

	if (!a->bytes_len || a->bytes_len > AUTH_OFFER_MAX) {
		r->status = ST_BAD_REQUEST;
	} else if (row) {
		/* Ids are random: it is this one, or a guess. */
		if (get_u32(row + AL_OFFER) != a->bytes_len ||
		    memcmp(row + AUTH_OFFER_ANSWER, a->bytes, a->bytes_len))
			r->status = ST_EXISTS;
	} else {
		auth_due(m, T_OFFER, a->id, m->time_ms + AUTH_LINK_MS);
		row = row_put(m->store, T_OFFER, a->id, 16, AUTH_OFFER_ANSWER + a->bytes_len);
		put_u64(row + AL_EXPIRES, m->time_ms + AUTH_LINK_MS);
		put_u32(row + AL_OFFER, a->bytes_len);
		memcpy(row + AUTH_OFFER_ANSWER, a->bytes, a->bytes_len);
	}
}

void auth_take(struct machine *m, const struct auth *a, struct result *r)
{
	uint32_t len;
	uint8_t *row = offer_row(m, a, &len);

	/* Another account's is like one that never was. */
	if (!row || !a->n || (get_u64(row + AL_ACCOUNT) && get_u64(row + AL_ACCOUNT) != a->n)) {
		r->status = ST_NOT_FOUND;
		return;
	}
	put_u64(row + AL_ACCOUNT, a->n);
	row_dirty(m->store, row);
	machine_reply(m, r, row + AUTH_OFFER_ANSWER, get_u32(row + AL_OFFER));
}

void auth_seal(struct machine *m, const struct auth *a, struct result *r)
{
	uint32_t len, head;
	uint8_t *row = offer_row(m, a, &len);

	if (!row || !a->n || get_u64(row + AL_ACCOUNT) != a->n || !a->m || a->m > UINT32_MAX) {
		r->status = ST_NOT_FOUND;
		return;
	}
	head = AUTH_OFFER_ANSWER + get_u32(row + AL_OFFER);
	if (len > head) {
		if (len - head != a->bytes_len || memcmp(row + head, a->bytes, a->bytes_len))
			r->status = ST_EXISTS;
		return;
	}
	if (a->bytes_len) {
		row = row_put(m->store, T_OFFER, a->id, 16, head + a->bytes_len);
		memcpy(row + head, a->bytes, a->bytes_len);
	}
	put_u32(row + AL_DEVICE, (uint32_t)a->m);
	row_dirty(m->store, row);
}

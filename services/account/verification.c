/* Phone number verification: stores and checks the hashes of codes, and maps each verified
 * number to its account. These commands run in the shard of the number's tag, the pseudonym that
 * is stored in its place (auth.h). A number's row has one slot per concurrent verification. */
#include "services/account/auth_impl.h"

/* Upper bound on the burst size that a gateway may pass in AUTH_CODE. */
#define CODES_MAX 1000

uint64_t auth_bucket_take(uint64_t *full_ms, uint64_t now_ms, uint64_t burst, uint64_t interval_ms,
			  uint64_t n)
{
	uint64_t at = *full_ms > now_ms ? *full_ms : now_ms, ahead = at - now_ms;

	if (ahead + n * interval_ms > burst * interval_ms)
		return ahead + n * interval_ms - burst * interval_ms;
	*full_ms = at + n * interval_ms;
	return 0;
}

static uint64_t slot_expiry_ms(const struct fsm *m, const uint8_t *slot)
{
	return fsm_checked_deadline(m, get_u64(slot + VS_EXPIRES), AUTH_CODE_MS);
}

static uint8_t *find_slot(const struct fsm *m, uint8_t *row, const uint8_t id[16])
{
	unsigned i;

	for (i = 0; row && i < AUTH_SESSIONS; i++) {
		uint8_t *s = row + V_SLOTS + i * VERIFY_SLOT;

		if (slot_expiry_ms(m, s) > m->time_ms && auth_equal(s + VS_ID, id, 16))
			return s;
	}
	return NULL;
}

/* Returns the slot to reuse for a new verification: the one that expires first. */
static uint8_t *oldest_slot(const struct fsm *m, uint8_t *row)
{
	uint8_t *first = row + V_SLOTS;
	unsigned i;

	for (i = 1; i < AUTH_SESSIONS; i++) {
		uint8_t *s = row + V_SLOTS + i * VERIFY_SLOT;

		if (slot_expiry_ms(m, s) < slot_expiry_ms(m, first))
			first = s;
	}
	return first;
}

static uint8_t *get_verification_row(struct fsm *m, const struct auth_cmd *a)
{
	uint32_t len;

	return row_get(m->store, T_VERIFY, a->tag, 16, &len);
}

void auth_apply_code(struct fsm *m, const struct auth_cmd *a, struct result *r)
{
	uint8_t *row = get_verification_row(m, a), *s;
	uint64_t full_ms, wait;

	if (!a->n || a->n > CODES_MAX || !a->m || a->m > 86400000) {
		r->status = ST_BAD_REQUEST;
		return;
	}
	s = find_slot(m, row, a->id);
	if (s && auth_equal(s + VS_PROOF, a->proof, 32))
		return; /* a retry */
	full_ms = row ? fsm_checked_deadline(m, get_u64(row + V_FULL_MS), a->n * a->m) : 0;
	wait = auth_bucket_take_one(&full_ms, m->time_ms, a->n, a->m);
	if (wait) {
		r->status = ST_RATE;
		r->n = wait;
		return;
	}
	if (!row) {
		auth_schedule_expiry(m, T_VERIFY, a->tag, m->time_ms + AUTH_CODE_MS);
		row = row_put(m->store, T_VERIFY, a->tag, 16, VERIFY_ROW);
	}
	put_u64(row + V_FULL_MS, full_ms);
	if (!s)
		s = oldest_slot(m, row);
	memset(s, 0, VERIFY_SLOT);
	memcpy(s + VS_ID, a->id, 16);
	memcpy(s + VS_PROOF, a->proof, 32);
	put_u64(s + VS_EXPIRES, m->time_ms + AUTH_CODE_MS);
	put_u32(s + VS_TRIES, AUTH_TRIES);
	row_dirty(m->store, row);
}

void auth_apply_check(struct fsm *m, const struct auth_cmd *a, struct result *r)
{
	uint8_t *row = get_verification_row(m, a);
	uint8_t *s = find_slot(m, row, a->id);
	uint32_t tries;

	if (!s) {
		r->status = ST_NOT_FOUND;
		return;
	}
	tries = get_u32(s + VS_TRIES);
	if (get_u32(s + VS_VERIFIED) && auth_equal(s + VS_PROOF, a->proof, 32))
		return;
	r->status = ST_WRONG_CODE;
	r->n = tries;
	if (!tries || get_u64(s + VS_ATTEMPT_ID) == a->n)
		return; /* a retry does not cost another attempt */
	put_u64(s + VS_ATTEMPT_ID, a->n);
	put_u32(s + VS_TRIES, tries - 1);
	r->n = tries - 1;
	if (!get_u32(s + VS_VERIFIED) && auth_equal(s + VS_PROOF, a->proof, 32)) {
		put_u32(s + VS_VERIFIED, 1);
		put_u64(s + VS_EXPIRES, m->time_ms + AUTH_CODE_MS);
		r->status = ST_OK;
		r->n = 0;
	}
	row_dirty(m->store, row);
}

static void add_to_directory(struct fsm *m, const uint8_t tag[16], const uint8_t *number)
{
	uint8_t masked_id[8];

	put_u64(masked_id, get_u64(number + NR_ACCOUNT) ^ get_u64(number + NR_MASK));
	auth_directory_add(m, tag, masked_id);
}

void auth_apply_claim(struct fsm *m, const struct auth_cmd *a, struct result *r)
{
	uint8_t *row = get_verification_row(m, a), *s, *number;
	uint64_t account, gen;
	uint32_t len;

	s = find_slot(m, row, a->id);
	if (!s || !get_u32(s + VS_VERIFIED) || !a->n) {
		r->status = !a->n ? ST_BAD_REQUEST : s ? ST_NOT_VERIFIED : ST_NOT_FOUND;
		return;
	}
	account = get_u64(s + VS_ACCOUNT);
	gen = get_u64(s + VS_GEN);
	number = row_get(m->store, T_NUMBER, a->tag, 16, &len);
	if (!number || get_u64(number + NR_ACCOUNT) != account) {
		/* This is the verification's first claim, or the number was released since. */
		if (!number) {
			number = row_put(m->store, T_NUMBER, a->tag, 16, NUMBER_ROW);
			put_u64(number + NR_ACCOUNT, a->n);
			memcpy(number + NR_MASK, a->mask, 8);
			if (!a->m)
				add_to_directory(m, a->tag, number);
			number = row_get(m->store, T_NUMBER, a->tag, 16, &len);
		}
		account = get_u64(number + NR_ACCOUNT);
		gen = get_u64(number + NR_GEN) + 1;
		put_u64(number + NR_GEN, gen);
		row_dirty(m->store, number);
		row = get_verification_row(m, a);
		s = find_slot(m, row, a->id);
		put_u64(s + VS_ACCOUNT, account);
		put_u64(s + VS_GEN, gen);
		row_dirty(m->store, row);
	}
	r->n = account;
	r->stamp = gen;
}

void auth_apply_release(struct fsm *m, const struct auth_cmd *a, struct result *r)
{
	uint32_t len;
	uint8_t *number = row_get(m->store, T_NUMBER, a->tag, 16, &len);

	(void)r;
	if (number && get_u64(number + NR_ACCOUNT) == a->n) {
		row_del(m->store, T_NUMBER, a->tag, 16);
		auth_directory_remove(m, a->tag);
	}
}

void auth_apply_set_discoverable(struct fsm *m, const struct auth_cmd *a, struct result *r)
{
	uint32_t len;
	uint8_t *number = row_get(m->store, T_NUMBER, a->tag, 16, &len);

	if (!number || get_u64(number + NR_ACCOUNT) != a->n)
		r->status = ST_NOT_FOUND; /* the number no longer belongs to the account */
	else if (a->m)
		add_to_directory(m, a->tag, number);
	else
		auth_directory_remove(m, a->tag);
}

/* Phone number verification: stores and checks the hashes of codes, and maps each verified
 * number to its account. These commands run in the shard of the number's tag, the pseudonym that
 * is stored in its place (auth.h). A number's row has one slot per concurrent verification.
 *
 * fsm_checked_deadline() returns a stored time, or 0 (long past) if it lies so far in the future
 * that the clock must have been wrong when it was written. */
#include "services/account/auth_impl.h"

/* Upper bound on the burst size that a gateway may pass in AUTH_CODE. */
#define CODES_MAX 1000

/* Takes n tokens from a bucket that holds `burst` and gains one every interval_ms (GCRA). *full_ms
 * is the time at which the bucket is full again. Returns 0, or the wait in ms. */
uint64_t auth_bucket_take(uint64_t *full_ms, uint64_t now_ms, uint64_t burst, uint64_t interval_ms,
			  uint64_t n)
{
	uint64_t full_at_ms = *full_ms > now_ms ? *full_ms : now_ms,
		 refill_ms = full_at_ms - now_ms;

	if (refill_ms + n * interval_ms > burst * interval_ms)
		return refill_ms + n * interval_ms - burst * interval_ms;
	*full_ms = full_at_ms + n * interval_ms;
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
		uint8_t *slot = row + V_SLOTS + i * VERIFY_SLOT;

		if (slot_expiry_ms(m, slot) > m->time_ms && auth_equal(slot + VS_ID, id, 16))
			return slot;
	}
	return NULL;
}

/* Returns the slot to reuse for a new verification: the one that expires first. */
static uint8_t *oldest_slot(const struct fsm *m, uint8_t *row)
{
	uint8_t *first = row + V_SLOTS;
	unsigned i;

	for (i = 1; i < AUTH_SESSIONS; i++) {
		uint8_t *slot = row + V_SLOTS + i * VERIFY_SLOT;

		if (slot_expiry_ms(m, slot) < slot_expiry_ms(m, first))
			first = slot;
	}
	return first;
}

static uint8_t *get_verification_row(struct fsm *m, const struct auth_cmd *a)
{
	uint32_t len;

	return row_get(m->store, T_VERIFICATION, a->tag, 16, &len);
}

/* Starts verification a->id, whose code has the hash a->proof. a->n and a->m are the burst size and
 * refill interval (ms) of the number's rate limit. With ST_RATE, r->n is the wait in ms. */
void auth_apply_code(struct fsm *m, const struct auth_cmd *a, struct result *r)
{
	uint8_t *row = get_verification_row(m, a), *slot;
	uint64_t full_ms, wait_ms;

	if (!a->n || a->n > CODES_MAX || !a->m || a->m > 86400000) {
		r->status = ST_BAD_REQUEST;
		return;
	}
	slot = find_slot(m, row, a->id);
	if (slot && auth_equal(slot + VS_PROOF, a->proof, 32))
		return; /* a retry */
	full_ms = row ? fsm_checked_deadline(m, get_u64(row + V_FULL_MS), a->n * a->m) : 0;
	wait_ms = auth_bucket_take_one(&full_ms, m->time_ms, a->n, a->m);
	if (wait_ms) {
		r->status = ST_RATE;
		r->n = wait_ms;
		return;
	}
	if (!row) {
		auth_schedule_expiry(m, T_VERIFICATION, a->tag, m->time_ms + AUTH_CODE_MS);
		row = row_put(m->store, T_VERIFICATION, a->tag, 16, VERIFY_ROW);
	}
	put_u64(row + V_FULL_MS, full_ms);
	if (!slot)
		slot = oldest_slot(m, row);
	memset(slot, 0, VERIFY_SLOT);
	memcpy(slot + VS_ID, a->id, 16);
	memcpy(slot + VS_PROOF, a->proof, 32);
	put_u64(slot + VS_EXPIRES, m->time_ms + AUTH_CODE_MS);
	put_u32(slot + VS_TRIES, AUTH_TRIES);
	row_dirty(m->store, row);
}

/* Checks the code hash a->proof. a->n is a random ID of the attempt, which a retry repeats. With
 * ST_WRONG_CODE, r->n is the number of attempts left. */
void auth_apply_check(struct fsm *m, const struct auth_cmd *a, struct result *r)
{
	uint8_t *row = get_verification_row(m, a);
	uint8_t *slot = find_slot(m, row, a->id);
	uint32_t tries;

	if (!slot) {
		r->status = ST_NOT_FOUND;
		return;
	}
	tries = get_u32(slot + VS_TRIES);
	if (get_u32(slot + VS_VERIFIED) && auth_equal(slot + VS_PROOF, a->proof, 32))
		return;
	r->status = ST_WRONG_CODE;
	r->n = tries;
	if (!tries || get_u64(slot + VS_ATTEMPT_ID) == a->n)
		return; /* a retry does not cost another attempt */
	put_u64(slot + VS_ATTEMPT_ID, a->n);
	put_u32(slot + VS_TRIES, tries - 1);
	r->n = tries - 1;
	if (!get_u32(slot + VS_VERIFIED) && auth_equal(slot + VS_PROOF, a->proof, 32)) {
		put_u32(slot + VS_VERIFIED, 1);
		put_u64(slot + VS_EXPIRES, m->time_ms + AUTH_CODE_MS);
		r->status = ST_OK;
		r->n = 0;
	}
	row_dirty(m->store, row);
}

/* Lists the number for contact discovery. The mask hides the account ID from clients that do not
 * know the phone number. */
static void add_to_directory(struct fsm *m, const uint8_t tag[16], const uint8_t *number)
{
	uint8_t masked_id[8];

	put_u64(masked_id, get_u64(number + NR_ACCOUNT) ^ get_u64(number + NR_MASK));
	auth_directory_add(m, tag, masked_id);
}

/* Claims a verified number. A number without an account is assigned to account a->n, and becomes
 * discoverable unless a->m is set.
 *
 * Returns the number's account in r->n and the claim's generation in r->stamp. The generation rises
 * with each new claim, so that the account's shard can reject an outdated registration. */
void auth_apply_claim(struct fsm *m, const struct auth_cmd *a, struct result *r)
{
	uint8_t *row = get_verification_row(m, a), *slot, *number;
	uint64_t account, generation;
	uint32_t len;

	slot = find_slot(m, row, a->id);
	if (!slot || !get_u32(slot + VS_VERIFIED) || !a->n) {
		r->status = !a->n ? ST_BAD_REQUEST : slot ? ST_NOT_VERIFIED : ST_NOT_FOUND;
		return;
	}
	account = get_u64(slot + VS_ACCOUNT);
	generation = get_u64(slot + VS_GEN);
	number = row_get(m->store, T_PHONE_NUMBER, a->tag, 16, &len);
	if (!number || get_u64(number + NR_ACCOUNT) != account) {
		/* This is the verification's first claim, or the number was released since. */
		if (!number) {
			number = row_put(m->store, T_PHONE_NUMBER, a->tag, 16, NUMBER_ROW);
			put_u64(number + NR_ACCOUNT, a->n);
			memcpy(number + NR_MASK, a->mask, 8);
			if (!a->m)
				add_to_directory(m, a->tag, number);
			number = row_get(m->store, T_PHONE_NUMBER, a->tag, 16, &len);
		}
		account = get_u64(number + NR_ACCOUNT);
		generation = get_u64(number + NR_GEN) + 1;
		put_u64(number + NR_GEN, generation);
		row_dirty(m->store, number);
		row = get_verification_row(m, a);
		slot = find_slot(m, row, a->id);
		put_u64(slot + VS_ACCOUNT, account);
		put_u64(slot + VS_GEN, generation);
		row_dirty(m->store, row);
	}
	r->n = account;
	r->stamp = generation;
}

/* Detaches the number from account a->n, if it still belongs to that account. */
void auth_apply_release(struct fsm *m, const struct auth_cmd *a, struct result *r)
{
	uint32_t len;
	uint8_t *number = row_get(m->store, T_PHONE_NUMBER, a->tag, 16, &len);

	(void)r;
	if (number && get_u64(number + NR_ACCOUNT) == a->n) {
		row_del(m->store, T_PHONE_NUMBER, a->tag, 16);
		auth_directory_remove(m, a->tag);
	}
}

/* Lists the number of account a->n for contact discovery if a->m is set, or else hides it. */
void auth_apply_set_discoverable(struct fsm *m, const struct auth_cmd *a, struct result *r)
{
	uint32_t len;
	uint8_t *number = row_get(m->store, T_PHONE_NUMBER, a->tag, 16, &len);

	if (!number || get_u64(number + NR_ACCOUNT) != a->n)
		r->status = ST_NOT_FOUND; /* the number no longer belongs to the account */
	else if (a->m)
		add_to_directory(m, a->tag, number);
	else
		auth_directory_remove(m, a->tag);
}

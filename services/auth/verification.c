/* Phone number verification: stores and checks the hashes of codes, and maps each verified
 * number to its account. These commands run in the shard of the number's tag, the pseudonym that
 * is stored in its place (auth.h). A number's row has one slot per concurrent verification.
 *
 * fsm_checked_deadline() returns a stored time, or 0 (long past) if it lies so far in the future
 * that the clock must have been wrong when it was written. */
#include "services/auth/verification.h"
#include "services/auth/discovery.h"
#include "services/auth/link_request.h"
#include "services/auth/rows.h"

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

static uint8_t *get_verification_row(struct fsm *m, const uint8_t tag[16])
{
	return row_get(m->store, T_VERIFICATION, tag, 16, NULL);
}

OP_HANDLER(auth_store_code)
{
	uint8_t *row = get_verification_row(m, req->tag), *slot;
	uint64_t full_ms;

	slot = find_slot(m, row, req->verification_id);
	if (slot && auth_equal(slot + VS_PROOF, req->code_hash, 32))
		return ST_OK; /* a retry */
	full_ms = row ? fsm_checked_deadline(m, get_u64(row + V_FULL_MS),
					     req->burst * req->refill_ms) :
			0;
	res->retry_ms = auth_bucket_take_one(&full_ms, m->time_ms, req->burst, req->refill_ms);
	if (res->retry_ms)
		return ST_RATE;
	if (!row) {
		auth_schedule_expiry(m, T_VERIFICATION, req->tag, m->time_ms + AUTH_CODE_MS);
		row = row_put(m->store, T_VERIFICATION, req->tag, 16, VERIFY_ROW);
	}
	put_u64(row + V_FULL_MS, full_ms);
	if (!slot)
		slot = oldest_slot(m, row);
	memset(slot, 0, VERIFY_SLOT);
	memcpy(slot + VS_ID, req->verification_id, 16);
	memcpy(slot + VS_PROOF, req->code_hash, 32);
	put_u64(slot + VS_EXPIRES, m->time_ms + AUTH_CODE_MS);
	put_u32(slot + VS_TRIES, AUTH_TRIES);
	row_dirty(m->store, row);
	return ST_OK;
}

OP_HANDLER(auth_check_code)
{
	uint8_t *row = get_verification_row(m, req->tag);
	uint8_t *slot = find_slot(m, row, req->verification_id);
	bool matches;

	if (!slot)
		return ST_NOT_FOUND;
	matches = auth_equal(slot + VS_PROOF, req->code_hash, 32);
	if (matches && get_u32(slot + VS_VERIFIED))
		return ST_OK;
	res->tries_left = get_u32(slot + VS_TRIES);
	if (!res->tries_left || get_u64(slot + VS_ATTEMPT_ID) == req->attempt_id)
		return ST_WRONG_CODE; /* a retry does not cost another attempt */
	put_u64(slot + VS_ATTEMPT_ID, req->attempt_id);
	put_u32(slot + VS_TRIES, --res->tries_left);
	if (matches) {
		put_u32(slot + VS_VERIFIED, 1);
		put_u64(slot + VS_EXPIRES, m->time_ms + AUTH_CODE_MS);
	}
	row_dirty(m->store, row);
	return matches ? ST_OK : ST_WRONG_CODE;
}

/* Lists the number for contact discovery. The mask hides the account ID from clients that do not
 * know the phone number. */
static void add_to_directory(struct fsm *m, const uint8_t tag[16], const uint8_t *number)
{
	uint8_t masked_id[8];

	put_u64(masked_id, get_u64(number + NR_ACCOUNT) ^ get_u64(number + NR_MASK));
	auth_directory_add(m, tag, masked_id);
}

OP_HANDLER(auth_claim_number)
{
	uint8_t *row = get_verification_row(m, req->tag), *slot, *number;
	uint64_t account, generation;

	slot = find_slot(m, row, req->verification_id);
	if (!slot || !get_u32(slot + VS_VERIFIED))
		return slot ? ST_NOT_VERIFIED : ST_NOT_FOUND;
	account = get_u64(slot + VS_ACCOUNT);
	generation = get_u64(slot + VS_GEN);
	number = row_get(m->store, T_PHONE_NUMBER, req->tag, 16, NULL);
	if (!number || get_u64(number + NR_ACCOUNT) != account) {
		/* This is the verification's first claim, or the number was released since. */
		if (!number) {
			number = row_put(m->store, T_PHONE_NUMBER, req->tag, 16, NUMBER_ROW);
			put_u64(number + NR_ACCOUNT, req->account);
			memcpy(number + NR_MASK, req->mask, 8);
			if (!req->undiscoverable)
				add_to_directory(m, req->tag, number);
			number = row_get(m->store, T_PHONE_NUMBER, req->tag, 16, NULL);
		}
		account = get_u64(number + NR_ACCOUNT);
		generation = get_u64(number + NR_GEN) + 1;
		put_u64(number + NR_GEN, generation);
		row_dirty(m->store, number);
		row = get_verification_row(m, req->tag);
		slot = find_slot(m, row, req->verification_id);
		put_u64(slot + VS_ACCOUNT, account);
		put_u64(slot + VS_GEN, generation);
		row_dirty(m->store, row);
	}
	res->account = account;
	res->generation = generation;
	return ST_OK;
}

OP_HANDLER(auth_release_number)
{
	uint8_t *number = row_get(m->store, T_PHONE_NUMBER, req->tag, 16, NULL);

	if (number && get_u64(number + NR_ACCOUNT) == req->account) {
		row_del(m->store, T_PHONE_NUMBER, req->tag, 16);
		auth_directory_remove(m, req->tag);
	}
	return ST_OK;
}

OP_HANDLER(auth_set_discoverable)
{
	uint8_t *number = row_get(m->store, T_PHONE_NUMBER, req->tag, 16, NULL);

	if (!number || get_u64(number + NR_ACCOUNT) != req->account)
		return ST_NOT_FOUND;
	if (req->discoverable)
		add_to_directory(m, req->tag, number);
	else
		auth_directory_remove(m, req->tag);
	return ST_OK;
}

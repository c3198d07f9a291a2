/* Phone number verification: stores and checks the hashes of codes, and maps each verified
 * number to its account. These commands run in the shard of the number's tag, the pseudonym that
 * is stored in its place (auth.h). A number's row has one slot per concurrent verification.
 *
 * fsm_checked_deadline() returns a stored time, or 0 (long past) if it lies so far in the future
 * that the clock must have been wrong when it was written. */
#include "base/minmax.h"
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

static uint64_t slot_expiry_ms(const struct fsm *m, const struct verify_slot *slot)
{
	return fsm_checked_deadline(m, slot->expires_ms, AUTH_CODE_MS);
}

static struct verify_slot *find_slot(const struct fsm *m, struct verify_row *row,
				     const uint8_t id[16])
{
	unsigned i;

	for (i = 0; row && i < AUTH_SESSIONS; i++) {
		struct verify_slot *slot = &row->slots[i];

		if (slot_expiry_ms(m, slot) > m->time_ms && auth_equal(slot->id, id, 16))
			return slot;
	}
	return NULL;
}

/* Returns the slot to reuse for a new verification: the one that expires first. */
static struct verify_slot *oldest_slot(const struct fsm *m, struct verify_row *row)
{
	struct verify_slot *first = row->slots;

	for (unsigned i = 1; i < AUTH_SESSIONS; i++)
		if (slot_expiry_ms(m, &row->slots[i]) < slot_expiry_ms(m, first))
			first = &row->slots[i];
	return first;
}

static struct verify_row *get_verification_row(struct fsm *m, const uint8_t tag[16])
{
	return row_get(m->store, T_VERIFICATION, tag, 16, NULL);
}

OP_HANDLER(auth_store_code)
{
	struct verify_row *row = get_verification_row(m, req->tag);
	struct verify_slot *slot;
	uint64_t full_ms;

	slot = find_slot(m, row, req->verification_id);
	if (slot && auth_equal(slot->code_hash, req->code_hash, 32))
		return ST_OK; /* a retry */
	full_ms = row ? fsm_checked_deadline(m, row->full_ms, req->burst * req->refill_ms) : 0;
	res->retry_ms = auth_bucket_take_one(&full_ms, m->time_ms, req->burst, req->refill_ms);
	if (res->retry_ms)
		return ST_RATE;
	if (!row) {
		auth_schedule_expiry(m, T_VERIFICATION, req->tag, m->time_ms + AUTH_CODE_MS);
		row = row_put(m->store, T_VERIFICATION, req->tag, 16, sizeof *row);
	}
	row->full_ms = full_ms;
	if (!slot)
		slot = oldest_slot(m, row);
	memset(slot, 0, sizeof *slot);
	memcpy(slot->id, req->verification_id, 16);
	memcpy(slot->code_hash, req->code_hash, 32);
	slot->expires_ms = m->time_ms + AUTH_CODE_MS;
	slot->tries_left = AUTH_TRIES;
	row_dirty(m->store, row);
	return ST_OK;
}

OP_HANDLER(auth_check_code)
{
	struct verify_row *row = get_verification_row(m, req->tag);
	struct verify_slot *slot = find_slot(m, row, req->verification_id);
	bool matches;

	if (!slot)
		return ST_NOT_FOUND;
	matches = auth_equal(slot->code_hash, req->code_hash, 32);
	if (matches && slot->verified)
		return ST_OK;
	res->tries_left = slot->tries_left;
	if (!res->tries_left || slot->attempt_id == req->attempt_id)
		return ST_WRONG_CODE; /* a retry does not cost another attempt */
	slot->attempt_id = req->attempt_id;
	slot->tries_left = --res->tries_left;
	if (matches) {
		slot->verified = 1;
		slot->expires_ms = m->time_ms + AUTH_CODE_MS;
	}
	row_dirty(m->store, row);
	return matches ? ST_OK : ST_WRONG_CODE;
}

/* Lists the number for contact discovery. The mask hides the account ID from clients that do not
 * know the phone number. */
static void add_to_directory(struct fsm *m, const uint8_t tag[16], const struct number_row *number)
{
	uint8_t masked_id[8];

	put_u64(masked_id, number->account ^ number->mask);
	auth_directory_add(m, tag, masked_id);
}

/* A later claim must have a higher generation than any before it, but a released number leaves no
 * row. All numbers with one shard key therefore share a row with their highest released one. */
static void released_key(uint8_t key[16], const uint8_t tag[16])
{
	memset(key, 0xff, 16);
	key[0] = tag[0] | 0xff >> AUTH_PREFIX_BITS_MIN;
}

static uint64_t released_generation(struct fsm *m, const uint8_t tag[16])
{
	const struct number_row *row;
	uint8_t key[16];

	released_key(key, tag);
	row = row_get(m->store, T_PHONE_NUMBER, key, 16, NULL);
	return row ? row->generation : 0;
}

static void assign_number(struct fsm *m, const uint8_t tag[16], struct number_row number,
			  bool undiscoverable)
{
	row_set(m->store, T_PHONE_NUMBER, tag, 16, &number, sizeof number);
	if (!undiscoverable)
		add_to_directory(m, tag, &number);
	else if (auth_directory_find(m, tag))
		auth_directory_remove(m, tag);
}

OP_HANDLER(auth_claim_number)
{
	struct verify_row *row = get_verification_row(m, req->tag);
	struct verify_slot *slot;
	struct number_row *number;
	uint64_t account, generation;

	slot = find_slot(m, row, req->verification_id);
	if (!slot || !slot->verified)
		return slot ? ST_NOT_VERIFIED : ST_NOT_FOUND;
	account = slot->account;
	generation = slot->generation;
	number = row_get(m->store, T_PHONE_NUMBER, req->tag, 16, NULL);
	if (!number || number->account != account) {
		/* This is the verification's first claim, or the number was released since. */
		if (!number) {
			const struct number_row first = { .account = req->account,
							  .generation =
								  released_generation(m, req->tag),
							  .mask = get_u64(req->mask) };

			assign_number(m, req->tag, first, req->undiscoverable);
			number = row_get(m->store, T_PHONE_NUMBER, req->tag, 16, NULL);
		}
		account = number->account;
		generation = account_next_version(m, number->generation);
		number = row_get(m->store, T_PHONE_NUMBER, req->tag, 16, NULL);
		number->generation = generation;
		row_dirty(m->store, number);
		row = get_verification_row(m, req->tag);
		slot = find_slot(m, row, req->verification_id);
		slot->account = account;
		slot->generation = generation;
		row_dirty(m->store, row);
	}
	res->account = account;
	res->generation = generation;
	return ST_OK;
}

OP_HANDLER(auth_release_number)
{
	struct number_row released = { .generation = released_generation(m, req->tag) };
	const struct number_row *number = row_get(m->store, T_PHONE_NUMBER, req->tag, 16, NULL);
	uint8_t key[16];

	if (!number || number->account != req->account)
		return ST_OK;
	released.generation = max_u64(released.generation, number->generation);
	released_key(key, req->tag);
	row_set(m->store, T_PHONE_NUMBER, key, 16, &released, sizeof released);
	row_del(m->store, T_PHONE_NUMBER, req->tag, 16);
	auth_directory_remove(m, req->tag);
	return ST_OK;
}

OP_HANDLER(auth_find_number)
{
	const struct number_row *number = row_get(m->store, T_PHONE_NUMBER, req->tag, 16, NULL);

	res->account = number ? number->account : 0;
	return res->account ? ST_OK : ST_NOT_FOUND;
}

OP_HANDLER(auth_replay_number)
{
	const struct auth_registration *r = &req->registration;
	struct number_row *number = row_get(m->store, T_PHONE_NUMBER, r->tag, 16, NULL);
	const struct number_row replayed = { .account = r->account,
					     .generation = r->generation,
					     .mask = get_u64(r->mask) };

	if (number && number->account == r->account) {
		number->generation = max_u64(number->generation, r->generation);
		row_dirty(m->store, number);
	} else if (number && number->generation >= r->generation) {
		return ST_SUPERSEDED;
	} else {
		assign_number(m, r->tag, replayed, req->undiscoverable);
	}
	return ST_OK;
}

OP_HANDLER(auth_set_discoverable)
{
	struct number_row *number = row_get(m->store, T_PHONE_NUMBER, req->tag, 16, NULL);

	if (!number || number->account != req->account)
		return ST_NOT_FOUND;
	if (req->cluster_epoch == number->cluster_epoch ?
		    req->settings_version < number->settings_version :
		    req->cluster_epoch < number->cluster_epoch)
		return ST_OK;
	number->cluster_epoch = req->cluster_epoch;
	number->settings_version = req->settings_version;
	row_dirty(m->store, number);
	if (req->discoverable)
		add_to_directory(m, req->tag, number);
	else
		auth_directory_remove(m, req->tag);
	return ST_OK;
}

/* Stores the prekeys that a device publishes, and hands them out to senders.
 *
 * A device has two queues ("pools") of one-time prekeys: elliptic-curve keys, and post-quantum
 * KEM keys. A claim consumes the oldest keys of each device. The last KEYS_CLAIMS_KEPT claims are
 * recorded, so a retry receives the same keys. KEM keys are large, and are kept for only the last
 * KEYS_KEM_CLAIMS_KEPT claims. A later retry receives the last-resort key instead.
 *
 * Two token buckets, one per requester and one for all requesters, keep an attacker from
 * draining the pools. Their limits come from the gateway, inside the command. Without a token
 * or a one-time key, a claim falls back to the signed prekey and the last-resort KEM key. */
#include "services/keys/prekey_pool.h"
#include "base/codec/big_endian.h"
#include "services/account/account_fsm.h"
#include "services/account/device_list_rows.h"
#include "services/contact/contact_fsm.h"

#define REQUESTERS_MAX 128 /* buckets stored per account */
#define REQUESTER_SIZE 16  /* account u64, time at which its bucket is full u64 */

/* The last-resort KEM key is stored like a third pool, but has no positions in the prekey row. */
enum pool { POOL_CURVE = 0, POOL_KEM = 1, POOLS = 2, POOL_LAST_RESORT = 2 };

struct recent_claim {
	uint8_t token[KEYS_TOKEN_LEN]; /* the idempotency key */
	uint64_t position[POOLS];      /* of the key, or POSITION_NONE */
} PACKED;

struct prekey_row {
	uint32_t last_id[POOLS]; /* the highest ID ever published */
	uint32_t notified_low;	 /* 1 if the device was notified that its prekeys are running out */
	uint32_t restore_epoch;	 /* of the latest restore when the row was written, or 0 */
	uint64_t first[POOLS];	 /* position of the next unclaimed key */
	uint64_t end[POOLS];	 /* position after the last key */
	uint64_t kept[POOLS];	 /* first position that is still stored */
	uint64_t n_claims;	 /* that received a one-time key */
	struct prekey_signed signed_key;	      /* zeros if absent */
	struct recent_claim claims[KEYS_CLAIMS_KEPT]; /* a ring */
} PACKED;
#define POSITION_NONE UINT64_MAX

/* A full row nearly fills a 4 KiB page of its own. Smaller rows would share B-tree pages, which
 * splits leave half empty. */
static const struct {
	uint16_t len, per_row; /* len is the size of a key in bytes */
} pools[POOLS + 1] = {
	[POOL_CURVE] = { PREKEY_ONE_TIME_BYTES, 112 },
	[POOL_KEM] = { PREKEY_KEM_BYTES, 3 },
	[POOL_LAST_RESORT] = { PREKEY_KEM_BYTES, 1 }, /* a single key, at position 0 */
};

/* One device's prekey state. `row` is a copy, because other lookups invalidate row pointers. */
struct device_prekeys {
	struct fsm *m;
	uint64_t account;
	uint32_t device;
	bool found;
	struct prekey_row row;
};

/* A restore loses claims, so any one-time key of its backup may have been used. */
static void load_prekeys(struct device_prekeys *c, struct fsm *m, uint64_t account, uint32_t device)
{
	uint32_t restore_epoch = fsm_last_restore(m).epoch;
	uint8_t key[12];
	const struct prekey_row *row;
	uint32_t len;

	c->m = m;
	c->account = account;
	c->device = device;
	row = row_get(m->store, T_PREKEY, key, account_device_key(key, c->account, c->device),
		      &len);
	c->found = row && len == sizeof c->row;
	c->row = c->found ? *row : (struct prekey_row){ 0 };
	if (c->row.restore_epoch >= restore_epoch)
		return;
	c->row.restore_epoch = restore_epoch;
	c->row.n_claims = 0;
	memcpy(c->row.first, c->row.end, sizeof c->row.first);
}

static void save_prekeys(struct device_prekeys *c)
{
	uint8_t key[12];

	row_set(c->m->store, T_PREKEY, key, account_device_key(key, c->account, c->device), &c->row,
		sizeof c->row);
	c->found = true;
}

static uint32_t pool_available(const struct device_prekeys *c, unsigned pool)
{
	return (uint32_t)(c->row.end[pool] - c->row.first[pool]);
}

#define POOL_KEY 21 /* length of a T_ONE_TIME_PREKEY row key */

static void pool_key(uint8_t key[POOL_KEY], const struct device_prekeys *c, unsigned pool,
		     uint64_t row)
{
	account_device_key(key, c->account, c->device);
	key[12] = (uint8_t)pool;
	put_be64(key + 13, row);
}

/* Copies the key at `position`, or returns false if there is none. */
static bool pool_read(const struct device_prekeys *c, unsigned pool, uint64_t position,
		      void *prekey)
{
	unsigned per_row = pools[pool].per_row,
		 at = (unsigned)(position % per_row) * pools[pool].len;
	uint8_t key[POOL_KEY];
	const uint8_t *row;
	uint32_t len;

	if (position == POSITION_NONE || (pool < POOLS && position < c->row.kept[pool]))
		return false;
	pool_key(key, c, pool, position / per_row);
	row = row_get(c->m->store, T_ONE_TIME_PREKEY, key, POOL_KEY, &len);
	if (!row || at + pools[pool].len > len)
		return false;
	memcpy(prekey, row + at, pools[pool].len);
	return true;
}

/* Appends a key. `more` further keys will follow, so the row is sized for them at once. */
static void pool_add(struct device_prekeys *c, unsigned pool, const void *prekey, uint32_t more)
{
	unsigned per_row = pools[pool].per_row, len = pools[pool].len;
	uint64_t position = c->row.end[pool];
	unsigned at = (unsigned)(position % per_row);
	uint8_t key[POOL_KEY];

	pool_key(key, c, pool, position / per_row);
	more = at + more < per_row ? at + more : per_row - 1;
	memcpy((uint8_t *)row_put(c->m->store, T_ONE_TIME_PREKEY, key, POOL_KEY, (more + 1) * len) +
		       at * len,
	       prekey, len);
	c->row.end[pool] = position + 1;
}

/* Deletes the rows that hold only keys before `position`. */
static void pool_trim(struct device_prekeys *c, unsigned pool, uint64_t position)
{
	uint64_t row = c->row.kept[pool] / pools[pool].per_row;
	uint8_t key[POOL_KEY];

	for (; row < position / pools[pool].per_row; row++) {
		pool_key(key, c, pool, row);
		row_del(c->m->store, T_ONE_TIME_PREKEY, key, POOL_KEY);
	}
	c->row.kept[pool] = position;
}

void prekey_pool_delete(struct fsm *m, uint64_t account, uint32_t device)
{
	uint8_t key[POOL_KEY];
	struct device_prekeys c;
	unsigned pool;

	load_prekeys(&c, m, account, device);
	if (!c.found)
		return;
	for (pool = 0; pool < POOLS; pool++) {
		/* Round up to include the partly filled last row. */
		pool_trim(&c, pool, c.row.end[pool] + pools[pool].per_row - 1);
	}
	pool_key(key, &c, POOL_LAST_RESORT, 0);
	row_del(m->store, T_ONE_TIME_PREKEY, key, POOL_KEY);
	row_del(m->store, T_PREKEY, key, account_device_key(key, account, device));
}

static const struct listed_device *listed_device(struct fsm *m, uint64_t account, uint32_t device)
{
	const struct list_summary *row = device_list_summary(m, account);
	uint32_t i;

	for (i = 0; row && i < row->n_devices; i++) {
		const struct listed_device *d = &row->devices[i];

		if (d->number == device && !d->removed)
			return d;
	}
	return NULL;
}

static bool is_low(const struct device_prekeys *c)
{
	return pool_available(c, POOL_CURVE) < KEYS_ONE_TIME_LOW ||
	       pool_available(c, POOL_KEM) < KEYS_KEM_LOW;
}

/* Keys at or below the highest known ID come from a repeated upload and are not counted. */
static uint32_t count_new_curve_keys(const struct device_prekeys *c, const struct prekeys *k)
{
	uint32_t last = c->row.last_id[POOL_CURVE], n = 0, i;

	for (i = 0; i < k->n_one_time; i++)
		n += k->one_time[i].id > last;
	return n;
}

static uint32_t count_new_kem_keys(const struct device_prekeys *c, const struct prekeys *k)
{
	uint32_t last = c->row.last_id[POOL_KEM], n = 0, i;

	for (i = 0; i < k->n_kem; i++)
		n += k->kem[i].kind == PREKEY_ONE_TIME && k->kem[i].id > last;
	return n;
}

static void store_last_resort_key(struct device_prekeys *c, const struct prekey_kem *kem)
{
	struct prekey_kem old;
	uint8_t key[POOL_KEY];

	if (pool_read(c, POOL_LAST_RESORT, 0, &old) && kem->id < old.id)
		return;
	pool_key(key, c, POOL_LAST_RESORT, 0);
	row_set(c->m->store, T_ONE_TIME_PREKEY, key, POOL_KEY, kem, sizeof *kem);
}

static void store_keys(struct device_prekeys *c, const struct prekeys *k, uint32_t n_curve,
		       uint32_t n_kem)
{
	uint32_t i;

	/* A lower ID comes from a delayed retry. */
	if (k->n_signed && k->signed_keys[0].id >= c->row.signed_key.id)
		c->row.signed_key = k->signed_keys[0];
	for (i = k->n_one_time - n_curve; i < k->n_one_time; i++) {
		pool_add(c, POOL_CURVE, &k->one_time[i], k->n_one_time - i - 1);
		c->row.last_id[POOL_CURVE] = k->one_time[i].id;
	}
	for (i = 0; i < k->n_kem; i++) {
		if (k->kem[i].kind == PREKEY_LAST_RESORT) {
			store_last_resort_key(c, &k->kem[i]);
		} else if (k->kem[i].id > c->row.last_id[POOL_KEM]) {
			pool_add(c, POOL_KEM, &k->kem[i], --n_kem);
			c->row.last_id[POOL_KEM] = k->kem[i].id;
		}
	}
}

static struct keys_counts count_prekeys(struct device_prekeys *c)
{
	struct prekey_kem last;

	return (struct keys_counts){
		.one_time = pool_available(c, POOL_CURVE),
		.kem = pool_available(c, POOL_KEM),
		.one_time_id = c->row.last_id[POOL_CURVE],
		.kem_id = c->row.last_id[POOL_KEM],
		.signed_id = c->row.signed_key.id,
		.last_resort = pool_read(c, POOL_LAST_RESORT, 0, &last) ? last.id : 0,
	};
}

OP_HANDLER(keys_publish)
{
	const struct listed_device *listed = listed_device(m, req->account, req->device);
	struct prekeys k;
	struct device_prekeys c;
	uint32_t n_curve, n_kem;
	struct err e;

	if (prekeys_decode(&k, req->prekeys.data, req->prekeys.len, &e))
		return ST_BAD_REQUEST;
	/* The signed prekeys are sorted by suite, so this also rejects a second one. */
	if (k.n_signed && k.signed_keys[0].suite != PREKEY_SUITE_HYBRID)
		return ST_BAD_REQUEST;
	if (!listed)
		return account_exists(m, req->account) ? ST_NOT_LISTED : ST_UNKNOWN_RECIPIENT;
	if (memcmp(listed->identity, req->identity.data, SIGN_PUBLIC_LEN))
		return ST_SIGNATURE;
	load_prekeys(&c, m, req->account, req->device);
	n_curve = count_new_curve_keys(&c, &k);
	n_kem = count_new_kem_keys(&c, &k);
	if (pool_available(&c, POOL_CURVE) + n_curve > KEYS_ONE_TIME_MAX ||
	    pool_available(&c, POOL_KEM) + n_kem > KEYS_KEM_MAX)
		return ST_TOO_LARGE;
	store_keys(&c, &k, n_curve, n_kem);
	if (!is_low(&c))
		c.row.notified_low = 0;
	save_prekeys(&c);
	res->counts = count_prekeys(&c);
	return ST_OK;
}

/* A bucket is stored as the time at which it is full (GCRA). A token costs refill_ms. */
static bool bucket_has_token(uint64_t full_ms, const struct keys_limit *l, uint64_t now_ms)
{
	uint64_t from = full_ms > now_ms ? full_ms : now_ms;

	return !l->burst || from + l->refill_ms <= now_ms + (uint64_t)l->burst * l->refill_ms;
}

static uint64_t bucket_spend(uint64_t full_ms, const struct keys_limit *l, uint64_t now_ms)
{
	return (full_ms > now_ms ? full_ms : now_ms) + (l->burst ? l->refill_ms : 0);
}

static uint64_t bucket_load(const struct fsm *m, const uint8_t *stored, const struct keys_limit *l)
{
	return fsm_checked_deadline(m, get_u64(stored), (uint64_t)l->burst * l->refill_ms);
}

/* Takes a token from both buckets, or returns false. The row holds the shared bucket, followed
 * by the requesters' buckets that are not full. */
static bool take_claim_token(struct fsm *m, uint64_t account,
			     const struct keys_claim_request *claim)
{
	uint8_t row[8 + REQUESTERS_MAX * REQUESTER_SIZE] = { 0 }, *old;
	uint64_t requester_ms = 0, total_ms;
	uint32_t len, n = 8, i;

	if (!claim->per_requester.burst && !claim->total.burst)
		return true;
	old = row_get_id(m->store, T_PREKEY_CLAIM_LIMIT, account, &len);
	total_ms = old ? bucket_load(m, old, &claim->total) : 0;
	for (i = 8; old && i < len; i += REQUESTER_SIZE) {
		if (get_u64(old + i) == claim->from) {
			requester_ms = bucket_load(m, old + i + 8, &claim->per_requester);
		} else if (bucket_load(m, old + i + 8, &claim->per_requester) > m->time_ms) {
			memcpy(row + n, old + i, REQUESTER_SIZE);
			n += REQUESTER_SIZE;
		}
	}
	if (!bucket_has_token(requester_ms, &claim->per_requester, m->time_ms) ||
	    !bucket_has_token(total_ms, &claim->total, m->time_ms) || n == sizeof row)
		return false;
	put_u64(row, bucket_spend(total_ms, &claim->total, m->time_ms));
	if (claim->per_requester.burst) {
		put_u64(row + n, claim->from);
		put_u64(row + n + 8, bucket_spend(requester_ms, &claim->per_requester, m->time_ms));
		n += REQUESTER_SIZE;
	}
	memcpy(row_put_id(m->store, T_PREKEY_CLAIM_LIMIT, account, n), row, n);
	return true;
}

struct claim_context {
	const struct keys_claim_request *claim;
	enum { UNCHECKED, GRANTED, DENIED } rate_limit;
	uint32_t low_device; /* device to notify of low prekeys, or 0 */
};

/* If the claim is a retry, returns true and the positions of the keys that it received. */
static bool find_recent_claim(const struct device_prekeys *c,
			      const struct keys_claim_request *claim, uint64_t position[POOLS])
{
	uint64_t n = c->row.n_claims, i;

	for (i = 0; i < KEYS_CLAIMS_KEPT && i < n; i++) {
		const struct recent_claim *x = &c->row.claims[i];

		if (memcmp(x->token, claim->token, KEYS_TOKEN_LEN))
			continue;
		memcpy(position, x->position, sizeof x->position);
		return true;
	}
	return false;
}

/* Records a claim in the ring, and deletes the keys that retries can no longer receive. */
static void record_claim(struct device_prekeys *c, const struct keys_claim_request *claim,
			 const uint64_t position[POOLS])
{
	static const unsigned claims_kept[POOLS] = { [POOL_CURVE] = KEYS_CLAIMS_KEPT,
						     [POOL_KEM] = KEYS_KEM_CLAIMS_KEPT };
	uint64_t n = c->row.n_claims;
	struct recent_claim *x = &c->row.claims[n % KEYS_CLAIMS_KEPT];

	for (unsigned pool = 0; pool < POOLS; pool++) {
		const struct recent_claim *old =
			&c->row.claims[(n - claims_kept[pool]) % KEYS_CLAIMS_KEPT];

		if (n >= claims_kept[pool] && old->position[pool] != POSITION_NONE)
			pool_trim(c, pool, old->position[pool] + 1);
		x->position[pool] = position[pool];
	}
	memcpy(x->token, claim->token, KEYS_TOKEN_LEN);
	c->row.n_claims = n + 1;
}

/* Consumes the oldest key of each pool, if the rate limits allow it. */
static void claim_keys(struct device_prekeys *c, struct claim_context *k, uint64_t position[POOLS])
{
	if (!pool_available(c, POOL_CURVE) && !pool_available(c, POOL_KEM))
		return;
	if (k->rate_limit == UNCHECKED)
		k->rate_limit = take_claim_token(c->m, c->account, k->claim) ? GRANTED : DENIED;
	if (k->rate_limit == DENIED)
		return;
	for (unsigned pool = 0; pool < POOLS; pool++)
		if (pool_available(c, pool))
			position[pool] = c->row.first[pool]++;
	record_claim(c, k->claim, position);
	/* A command emits at most one event. A later claim notifies the next device. */
	if (!k->low_device && !c->row.notified_low && is_low(c)) {
		c->row.notified_low = 1;
		k->low_device = c->device;
	}
	save_prekeys(c);
}

/* Appends a device's bundle (base/proto/prekey.h), if one is available. `listed` must not point
 * into the store. */
static void encode_bundle(struct fsm *m, uint64_t account, uint32_t epoch,
			  const struct listed_device *listed, uint8_t suites,
			  struct claim_context *k, struct buf *out)
{
	struct prekey_bundle b = { .device = listed->number, .list_epoch = epoch };
	uint64_t position[POOLS] = { POSITION_NONE, POSITION_NONE };
	struct device_prekeys c;

	if (!(listed->suites & suites & 1u << PREKEY_SUITE_HYBRID))
		return;
	load_prekeys(&c, m, account, listed->number);
	if (!c.row.signed_key.id || !pool_read(&c, POOL_LAST_RESORT, 0, &b.kem))
		return;
	if (k && !find_recent_claim(&c, k->claim, position))
		claim_keys(&c, k, position);
	memcpy(b.identity, listed->identity, sizeof b.identity);
	b.signed_key = c.row.signed_key;
	b.has_one_time = pool_read(&c, POOL_CURVE, position[POOL_CURVE], &b.one_time);
	b.has_kem = true;
	pool_read(&c, POOL_KEM, position[POOL_KEM], &b.kem); /* or the last-resort key remains */
	prekey_bundle_encode(out, &b);
}

static bool claim_selects_device(const struct keys_claim_request *claim, uint64_t account,
				 uint32_t device)
{
	uint32_t i;

	if (!claim)
		return true;
	if (account == claim->from && device == claim->from_device)
		return false;
	for (i = 0; i < claim->n_devices; i++)
		if (claim->devices[i] == device)
			return true;
	return claim->n_devices == 0;
}

/* Fills `out` with a keys_bundle list. Returns false if devices were selected but none has a
 * bundle. */
static bool encode_bundles(struct fsm *m, uint64_t account, uint8_t suites, struct claim_context *k,
			   struct buf *out)
{
	const struct list_summary list = *device_list_summary(m, account);
	struct buf encoded = BUF_INIT;
	unsigned i, n = 0;

	for (i = 0; i < list.n_devices; i++) {
		const struct listed_device *d = &list.devices[i];

		if (d->removed || !claim_selects_device(k ? k->claim : NULL, account, d->number))
			continue;
		buf_clear(&encoded);
		encode_bundle(m, account, list.epoch, d, suites, k, &encoded);
		keys_bundle_put(out, &(struct keys_bundle){ d->number, buf_bytes(&encoded) });
		n += encoded.len > 0;
	}
	buf_release(&encoded);
	return n || !out->len;
}

OP_HANDLER(keys_claim)
{
	struct claim_context k = { .claim = req };
	bool found;

	for (uint32_t i = 0; i < req->n_devices; i++)
		if (req->devices[i] <= (i ? req->devices[i - 1] : 0))
			return ST_BAD_REQUEST;
	if (!device_list_summary(m, req->account) || contact_is_blocked(m, req->account, req->from))
		return ST_UNKNOWN_RECIPIENT;
	res->list_epoch = device_list_epoch(m, req->account);
	found = encode_bundles(m, req->account, req->suites, &k, &ctx->scratch);
	res->bundles = buf_bytes(&ctx->scratch);
	if (k.low_device)
		account_append_event(m, req->account, k.low_device, "prekeys-low", ctx->nonce, NULL,
				     0);
	return found ? ST_OK : ST_PREKEYS_EMPTY;
}

OP_HANDLER(keys_get_bundles)
{
	res->list_epoch = device_list_epoch(m, req->account);
	if (!res->list_epoch)
		return ST_UNKNOWN_RECIPIENT;
	encode_bundles(m, req->account, req->suites, NULL, &ctx->scratch);
	res->bundles = buf_bytes(&ctx->scratch);
	return ST_OK;
}

OP_HANDLER(keys_get_counts)
{
	struct device_prekeys c;

	if (!account_device_epoch(m, req->account, req->device))
		return account_inactive_status(m, req->account, req->device);
	load_prekeys(&c, m, req->account, req->device);
	res->counts = count_prekeys(&c);
	return ST_OK;
}

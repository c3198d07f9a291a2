/* Prekeys: published by a device, taken by who wants to write to it.
 *
 *	take -> the same one as before? the same keys again
 *	     -> permits left? the lowest one-time ids, which are gone by that
 *	     -> else what can be given without end: the signed key and, in suite 2,
 *	        the last-resort KEM key
 *
 * A key that was handed out stays for the retries of the last KEYS_TAKES_KEPT takes,
 * and then its bytes go.  Permits are buckets that fill with the time of the batches, so
 * that nobody can empty a device (e2ee.md 12): one for each who asks, one for all of
 * them together.  What a take says of its limits is the gateway's configuration. */
#include "services/keys/keys_impl.h"

#define TAKERS_MAX 128 /* remembered for an account; the defaults need fewer */
#define TAKER_SIZE 16  /* account u64, its bucket u64 */

static const struct {
	uint16_t len, per; /* bytes of a key, keys in a row */
} pools[POOLS + 1] = {
	[POOL_ONE] = { PREKEY_ONE_BYTES, 32 },
	[POOL_KEM] = { PREKEY_KEM_BYTES, 1 },
	[POOL_LAST] = { PREKEY_KEM_BYTES, 1 }, /* one key, at place 0 */
};

/* One device's prekeys; `row` is a copy, as pointers to rows do not live long. */
struct chest {
	struct machine *m;
	uint64_t account;
	uint32_t device;
	bool found;
	uint8_t row[PREKEY_ROW];
};

static unsigned chest_key(uint8_t key[12], const struct chest *c)
{
	uint64_t a = __builtin_bswap64(c->account);
	uint32_t d = __builtin_bswap32(c->device);

	memcpy(key, &a, 8);
	memcpy(key + 8, &d, 4);
	return 12;
}

static void chest_open(struct chest *c, struct machine *m, uint64_t account, uint32_t device)
{
	uint8_t key[12];
	const uint8_t *row;
	uint32_t len;

	c->m = m;
	c->account = account;
	c->device = device;
	row = row_get(m->store, T_PREKEY, key, chest_key(key, c), &len);
	c->found = row && len == PREKEY_ROW;
	if (c->found)
		memcpy(c->row, row, PREKEY_ROW);
	else
		memset(c->row, 0, PREKEY_ROW);
}

static void chest_keep(struct chest *c)
{
	uint8_t key[12];

	memcpy(row_put(c->m->store, T_PREKEY, key, chest_key(key, c), PREKEY_ROW), c->row,
	       PREKEY_ROW);
	c->found = true;
}

static uint64_t place_of(const struct chest *c, enum prekey_row field, unsigned pool)
{
	return get_u64(c->row + field + 8 * pool);
}

static void place_set(struct chest *c, enum prekey_row field, unsigned pool, uint64_t v)
{
	put_u64(c->row + field + 8 * pool, v);
}

static uint32_t pool_left(const struct chest *c, unsigned pool)
{
	return (uint32_t)(place_of(c, K_END, pool) - place_of(c, K_FIRST, pool));
}

/* ---- pools ------------------------------------------------------------------------- */

#define POOL_KEY 21

static void pool_key(uint8_t key[POOL_KEY], const struct chest *c, unsigned pool, uint64_t row)
{
	chest_key(key, c);
	key[12] = (uint8_t)pool;
	row = __builtin_bswap64(row);
	memcpy(key + 13, &row, 8);
}

static const uint8_t *pool_at(const struct chest *c, unsigned pool, uint64_t place)
{
	unsigned per = pools[pool].per, at = (unsigned)(place % per) * pools[pool].len;
	uint8_t key[POOL_KEY];
	const uint8_t *row;
	uint32_t len;

	if (place == PLACE_NONE)
		return NULL;
	pool_key(key, c, pool, place / per);
	row = row_get(c->m->store, T_ONETIME, key, POOL_KEY, &len);
	return row && at + pools[pool].len <= len ? row + at : NULL;
}

/* `more` keys will follow this one: rows are made in their size. */
static void pool_add(struct chest *c, unsigned pool, const struct buf *bytes, uint32_t more)
{
	unsigned per = pools[pool].per, len = pools[pool].len;
	uint64_t place = place_of(c, K_END, pool);
	unsigned at = (unsigned)(place % per);
	uint8_t key[POOL_KEY];

	pool_key(key, c, pool, place / per);
	more = at + more < per ? at + more : per - 1;
	memcpy((uint8_t *)row_put(c->m->store, T_ONETIME, key, POOL_KEY, (more + 1) * len) +
		       at * len,
	       bytes->data, len);
	place_set(c, K_END, pool, place + 1);
}

/* Nobody asks for what lies before `place` any more. */
static void pool_forget(struct chest *c, unsigned pool, uint64_t place)
{
	uint64_t row = place_of(c, K_KEPT, pool) / pools[pool].per;
	uint8_t key[POOL_KEY];

	for (; row < place / pools[pool].per; row++) {
		pool_key(key, c, pool, row);
		row_del(c->m->store, T_ONETIME, key, POOL_KEY);
	}
	place_set(c, K_KEPT, pool, place);
}

void machine_keys_drop(struct machine *m, uint64_t account, uint32_t device)
{
	uint8_t key[POOL_KEY];
	struct chest c;
	unsigned pool;

	chest_open(&c, m, account, device);
	if (!c.found)
		return;
	for (pool = 0; pool < POOLS; pool++) {
		/* The row of the last key too, which may have room for more. */
		pool_forget(&c, pool, place_of(&c, K_END, pool) + pools[pool].per - 1);
	}
	pool_key(key, &c, POOL_LAST, 0);
	row_del(m->store, T_ONETIME, key, POOL_KEY);
	row_del(m->store, T_PREKEY, key, chest_key(key, &c));
}

/* ---- publish ------------------------------------------------------------------------- */

static const uint8_t *listed_device(struct machine *m, uint64_t account, uint32_t device)
{
	const uint8_t *row = machine_listed(m, account);
	uint32_t i;

	for (i = 0; row && i < get_u32(row + L_N); i++) {
		const uint8_t *d = row + L_DEVICES + i * LISTED_DEVICE;

		if (get_u32(d + LD_NUMBER) == device && !d[LD_REMOVED])
			return d;
	}
	return NULL;
}

/* One that shares no suite 2 needs no KEM keys. */
static bool is_low(const struct chest *c, uint8_t suites)
{
	return pool_left(c, POOL_ONE) < KEYS_ONE_LOW ||
	       (suites >> PREKEY_SUITE_HYBRID & 1 && pool_left(c, POOL_KEM) < KEYS_KEM_LOW);
}

/* Keys of a pool whose ids were never there; those that were are a repetition. */
static uint32_t new_ones(const struct chest *c, const struct prekeys *k)
{
	uint32_t last = get_u32(c->row + K_ID), n = 0, i;

	for (i = 0; i < k->n_one; i++)
		n += k->one[i].id > last;
	return n;
}

static uint32_t new_kems(const struct chest *c, const struct prekeys *k)
{
	uint32_t last = get_u32(c->row + K_ID + 4), n = 0, i;

	for (i = 0; i < k->n_kem; i++)
		n += k->kem[i].kind == PREKEY_ONE_TIME && k->kem[i].id > last;
	return n;
}

static void last_keep(struct chest *c, uint32_t id, const struct buf *bytes)
{
	const uint8_t *old = pool_at(c, POOL_LAST, 0);
	uint8_t key[POOL_KEY];

	if (old && id < get_u32(old + 1))
		return;
	pool_key(key, c, POOL_LAST, 0);
	memcpy(row_put(c->m->store, T_ONETIME, key, POOL_KEY, PREKEY_KEM_BYTES), bytes->data,
	       PREKEY_KEM_BYTES);
}

static void keep_all(struct chest *c, const struct prekeys *k, uint32_t ones, uint32_t kems)
{
	struct buf b = BUF_INIT;
	uint32_t i;

	for (i = 0; i < k->n_signed; i++) {
		uint8_t *to = c->row + K_SIGNED + (k->sign[i].suite - 1u) * PREKEY_SIGNED_BYTES;

		if (k->sign[i].id < get_u32(to + 1))
			continue; /* a late repetition */
		buf_clear(&b);
		prekey_signed_put(&b, &k->sign[i]);
		memcpy(to, b.data, PREKEY_SIGNED_BYTES);
	}
	for (i = k->n_one - ones; i < k->n_one; i++) {
		buf_clear(&b);
		prekey_one_put(&b, &k->one[i]);
		pool_add(c, POOL_ONE, &b, k->n_one - i - 1);
		put_u32(c->row + K_ID, k->one[i].id);
	}
	for (i = 0; i < k->n_kem; i++) {
		buf_clear(&b);
		prekey_kem_put(&b, &k->kem[i]);
		if (k->kem[i].kind == PREKEY_LAST_RESORT) {
			last_keep(c, k->kem[i].id, &b);
		} else if (k->kem[i].id > get_u32(c->row + K_ID + 4)) {
			pool_add(c, POOL_KEM, &b, --kems);
			put_u32(c->row + K_ID + 4, k->kem[i].id);
		}
	}
	buf_release(&b);
}

int machine_keys_publish(struct machine *m, const struct cmd *cmd, struct result *r)
{
	const uint8_t *listed = listed_device(m, cmd->account, cmd->device);
	struct keys_counts counts;
	struct buf out = BUF_INIT;
	struct keys_publish p;
	struct prekeys k;
	struct chest c;
	uint32_t ones, kems;
	uint8_t suites;
	struct err e;

	if (keys_publish_get(&p, cmd->bytes, cmd->bytes_len, &e) ||
	    prekeys_decode(&k, p.prekeys, p.prekeys_len, &e))
		return ST_BAD_REQUEST;
	if (!listed)
		return ST_NOT_LISTED;
	if (memcmp(listed + LD_IDENTITY, p.identity, SIGN_PUBLIC_LEN))
		return ST_SIGNATURE;
	suites = listed[LD_SUITES];
	chest_open(&c, m, cmd->account, cmd->device);
	ones = new_ones(&c, &k);
	kems = new_kems(&c, &k);
	if (pool_left(&c, POOL_ONE) + ones > KEYS_ONE_MAX ||
	    pool_left(&c, POOL_KEM) + kems > KEYS_KEM_MAX)
		return ST_TOO_LARGE;
	keep_all(&c, &k, ones, kems);
	if (!is_low(&c, suites))
		put_u32(c.row + K_FLAGS, 0);
	chest_keep(&c);
	machine_keys_counts(m, cmd->account, cmd->device, &counts);
	keys_counts_put(&out, &counts);
	machine_reply(m, r, out.data, out.len);
	buf_release(&out);
	return ST_OK;
}

/* ---- permits --------------------------------------------------------------------------- */

/* `full` is when the bucket will be full again; a permit moves it by refill_ms. */
static bool bucket_has(uint64_t full, const struct keys_limit *l, uint64_t now_ms)
{
	uint64_t from = full > now_ms ? full : now_ms;

	return !l->burst || from + l->refill_ms <= now_ms + (uint64_t)l->burst * l->refill_ms;
}

static uint64_t bucket_spend(uint64_t full, const struct keys_limit *l, uint64_t now_ms)
{
	return (full > now_ms ? full : now_ms) + (l->burst ? l->refill_ms : 0);
}

static uint64_t bucket_load(const struct machine *m, const uint8_t *stored,
			    const struct keys_limit *l)
{
	return machine_deadline(m, get_u64(stored), (uint64_t)l->burst * l->refill_ms);
}

/* The row: bucket of all, then those of whom have less than a full one. */
static bool permitted(struct machine *m, uint64_t account, const struct keys_take *t)
{
	uint8_t row[8 + TAKERS_MAX * TAKER_SIZE] = { 0 }, *old;
	uint64_t key = __builtin_bswap64(account), mine = 0, all;
	uint32_t len, n = 8, i;

	if (!t->each.burst && !t->all.burst)
		return true;
	old = row_get(m->store, T_TAKER, &key, 8, &len);
	all = old ? bucket_load(m, old, &t->all) : 0;
	for (i = 8; old && i < len; i += TAKER_SIZE) {
		if (get_u64(old + i) == t->from) {
			mine = bucket_load(m, old + i + 8, &t->each);
		} else if (bucket_load(m, old + i + 8, &t->each) > m->time_ms) {
			memcpy(row + n, old + i, TAKER_SIZE);
			n += TAKER_SIZE;
		}
	}
	if (!bucket_has(mine, &t->each, m->time_ms) || !bucket_has(all, &t->all, m->time_ms) ||
	    n == sizeof row)
		return false;
	put_u64(row, bucket_spend(all, &t->all, m->time_ms));
	if (t->each.burst) {
		put_u64(row + n, t->from);
		put_u64(row + n + 8, bucket_spend(mine, &t->each, m->time_ms));
		n += TAKER_SIZE;
	}
	memcpy(row_put(m->store, T_TAKER, &key, 8, n), row, n);
	return true;
}

/* ---- take -------------------------------------------------------------------------------- */

struct taking {
	const struct keys_take *t;
	enum { NOT_ASKED, GRANTED, DENIED } permit;
	uint32_t low; /* a device that is to be told; 0: none */
};

/* The places that this take got before. */
static bool remembered(const struct chest *c, const struct keys_take *t, uint64_t place[POOLS])
{
	uint64_t n = get_u64(c->row + K_TAKES), i;

	for (i = 0; i < KEYS_TAKES_KEPT && i < n; i++) {
		const uint8_t *x = c->row + K_TAKEN + i * TAKEN_SIZE;

		if (memcmp(x + KT_TOKEN, t->token, KEYS_TOKEN_LEN))
			continue;
		place[POOL_ONE] = get_u64(x + KT_PLACE);
		place[POOL_KEM] = get_u64(x + KT_PLACE + 8);
		return true;
	}
	return false;
}

/* In the place of the oldest, whose keys nobody will ask for again. */
static void remember(struct chest *c, const struct keys_take *t, const uint64_t place[POOLS])
{
	uint64_t n = get_u64(c->row + K_TAKES), old;
	uint8_t *x = c->row + K_TAKEN + n % KEYS_TAKES_KEPT * TAKEN_SIZE;
	unsigned pool;

	for (pool = 0; pool < POOLS; pool++) {
		old = get_u64(x + KT_PLACE + 8 * pool);
		if (n >= KEYS_TAKES_KEPT && old != PLACE_NONE)
			pool_forget(c, pool, old + 1);
		put_u64(x + KT_PLACE + 8 * pool, place[pool]);
	}
	memcpy(x + KT_TOKEN, t->token, KEYS_TOKEN_LEN);
	put_u64(c->row + K_TAKES, n + 1);
}

/* Takes the lowest keys out, if it may. */
static void take_new(struct chest *c, struct taking *k, uint8_t suites, unsigned suite,
		     uint64_t place[POOLS])
{
	unsigned pool, last = suite == PREKEY_SUITE_HYBRID ? POOL_KEM : POOL_ONE, n = 0;

	for (pool = 0; pool <= last; pool++)
		n += pool_left(c, pool) > 0;
	if (!n)
		return;
	if (k->permit == NOT_ASKED)
		k->permit = permitted(c->m, c->account, k->t) ? GRANTED : DENIED;
	if (k->permit == DENIED)
		return;
	for (pool = 0; pool <= last; pool++) {
		if (!pool_left(c, pool))
			continue;
		place[pool] = place_of(c, K_FIRST, pool);
		place_set(c, K_FIRST, pool, place[pool] + 1);
	}
	remember(c, k->t, place);
	/* One event for a command: another device's turn comes with the next take. */
	if (!k->low && !(get_u32(c->row + K_FLAGS) & PREKEY_LOW) && is_low(c, suites)) {
		put_u32(c->row + K_FLAGS, PREKEY_LOW);
		k->low = c->device;
	}
	chest_keep(c);
}

static unsigned common_suite(uint8_t a, uint8_t b)
{
	return (a & b) >> PREKEY_SUITE_HYBRID & 1  ? PREKEY_SUITE_HYBRID :
	       (a & b) >> PREKEY_SUITE_CLASSIC & 1 ? PREKEY_SUITE_CLASSIC :
						     0;
}

/* A device's bundle as base/proto/prekey.h has it, or nothing.  `listed` is a copy. */
static void bundle(struct machine *m, uint64_t account, uint32_t epoch,
		   const uint8_t listed[LISTED_DEVICE], uint8_t suites, struct taking *k,
		   struct buf *out)
{
	unsigned suite = common_suite(listed[LD_SUITES], suites);
	uint64_t place[POOLS] = { PLACE_NONE, PLACE_NONE };
	const uint8_t *sign, *one, *kem;
	size_t has;
	struct chest c;

	if (!suite)
		return;
	chest_open(&c, m, account, get_u32(listed + LD_NUMBER));
	sign = c.row + K_SIGNED + (suite - 1) * PREKEY_SIGNED_BYTES;
	if (!sign[0] || (suite == PREKEY_SUITE_HYBRID && !pool_at(&c, POOL_LAST, 0)))
		return;
	if (k && !remembered(&c, k->t, place))
		take_new(&c, k, listed[LD_SUITES], suite, place);
	if (suite == PREKEY_SUITE_CLASSIC && place[POOL_ONE] == PLACE_NONE)
		return;
	buf_u32(out, c.device);
	buf_u32(out, epoch);
	buf_put(out, listed + LD_IDENTITY, SIGN_PUBLIC_LEN);
	buf_put(out, sign, PREKEY_SIGNED_BYTES);
	has = out->len;
	buf_u8(out, 0);
	one = pool_at(&c, POOL_ONE, place[POOL_ONE]);
	if (one) {
		out->data[has] |= 1;
		buf_put(out, one, PREKEY_ONE_BYTES);
	}
	if (suite == PREKEY_SUITE_CLASSIC)
		return;
	kem = place[POOL_KEM] == PLACE_NONE ? pool_at(&c, POOL_LAST, 0) :
					      pool_at(&c, POOL_KEM, place[POOL_KEM]);
	if (kem) {
		out->data[has] |= 2;
		buf_put(out, kem, PREKEY_KEM_BYTES);
	}
}

static bool wanted(const struct keys_take *t, uint64_t account, uint32_t device)
{
	uint32_t i;

	if (!t)
		return true;
	if (account == t->from && device == t->from_device)
		return false;
	for (i = 0; i < t->n; i++)
		if (t->devices[i] == device)
			return true;
	return t->n == 0;
}

/* false: devices were asked for, and none has a key to give. */
static bool bundles(struct machine *m, uint64_t account, uint8_t suites, struct taking *k,
		    struct buf *out)
{
	const uint8_t *row = machine_listed(m, account);
	uint8_t listed[LISTED_ROW];
	struct buf one = BUF_INIT;
	unsigned i, n = 0;
	size_t count;

	memcpy(listed, row, LISTED_ROW);
	buf_u32(out, get_u32(listed + L_EPOCH));
	count = out->len;
	buf_u8(out, 0);
	for (i = 0; i < get_u32(listed + L_N); i++) {
		const uint8_t *d = listed + L_DEVICES + i * LISTED_DEVICE;

		if (d[LD_REMOVED] || !wanted(k ? k->t : NULL, account, get_u32(d + LD_NUMBER)))
			continue;
		buf_clear(&one);
		bundle(m, account, get_u32(listed + L_EPOCH), d, suites, k, &one);
		buf_varint(out, get_u32(d + LD_NUMBER));
		buf_lv(out, one.data, one.len);
		out->data[count]++;
		n += one.len > 0;
	}
	buf_release(&one);
	return n || !out->data[count];
}

int machine_keys_take(struct machine *m, const struct cmd *c, const uint8_t nonce[16],
		      struct result *r)
{
	struct buf out = BUF_INIT;
	struct keys_take t;
	struct taking k = { .t = &t };
	struct err e;
	int st = ST_OK;

	if (keys_take_get(&t, c->bytes, c->bytes_len, &e))
		return ST_BAD_REQUEST;
	if (!machine_listed(m, c->account) || machine_contact_blocks(m, c->account, t.from))
		return ST_UNKNOWN_RECIPIENT;
	if (bundles(m, c->account, t.suites, &k, &out))
		machine_reply(m, r, out.data, out.len);
	else
		st = ST_PREKEYS_EMPTY;
	if (k.low)
		machine_event(m, c->account, k.low, "prekeys-low", nonce, NULL, 0);
	buf_release(&out);
	return st;
}

void machine_keys_bundles(struct machine *m, uint64_t account, uint8_t suites, struct buf *out)
{
	bundles(m, account, suites, NULL, out);
}

bool machine_keys_counts(struct machine *m, uint64_t account, uint32_t device,
			 struct keys_counts *k)
{
	const uint8_t *d = machine_device_row(m, account, device), *last;
	struct chest c;

	if (!d || get_u32(d + D_FLAGS) & DEVICE_REMOVED)
		return false;
	chest_open(&c, m, account, device);
	last = pool_at(&c, POOL_LAST, 0);
	*k = (struct keys_counts){
		.one = pool_left(&c, POOL_ONE),
		.kem = pool_left(&c, POOL_KEM),
		.one_id = get_u32(c.row + K_ID),
		.kem_id = get_u32(c.row + K_ID + 4),
		.classic = get_u32(c.row + K_SIGNED + 1),
		.hybrid = get_u32(c.row + K_SIGNED + PREKEY_SIGNED_BYTES + 1),
		.last = last ? get_u32(last + 1) : 0,
	};
	return true;
}

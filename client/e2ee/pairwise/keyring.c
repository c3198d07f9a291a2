/* Generation, rotation, expiry and storage of this device's prekeys. See keyring.h. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/cursor.h"
#include "client/e2ee/pairwise/keyring.h"

#include <stdlib.h>

void keyring_init(struct keyring *keyring)
{
	memset(keyring, 0, sizeof *keyring);
	keyring->next_id = 1;
}

void keyring_release(struct keyring *keyring)
{
	prim_wipe(keyring->keys, keyring->cap * sizeof *keyring->keys);
	free(keyring->keys);
	free(keyring->seen);
	keyring_init(keyring);
}

static bool is_kem(unsigned kind)
{
	return kind == KEYRING_KEM_ONE_TIME || kind == KEYRING_KEM_LAST_RESORT;
}

static bool is_one_time(unsigned kind)
{
	return kind == KEYRING_ONE_TIME || kind == KEYRING_KEM_ONE_TIME;
}

static size_t secret_len(unsigned kind)
{
	return is_kem(kind) ? PRIM_KEM_SEED : PRIM_KEY;
}

/* ---- key and handshake arrays ------------------------------------------------------------ */

static struct keyring_key *add_key(struct keyring *keyring)
{
	struct keyring_key *old = keyring->keys;

	if (keyring->n == keyring->cap) { /* realloc() would leave keys in freed memory */
		keyring->keys = xcalloc(keyring->cap * 2 + 16, sizeof *keyring->keys);
		if (old) {
			memcpy(keyring->keys, old, keyring->n * sizeof *old);
			prim_wipe(old, keyring->n * sizeof *old);
			free(old);
		}
		keyring->cap = keyring->cap * 2 + 16;
	}
	memset(&keyring->keys[keyring->n], 0, sizeof *keyring->keys);
	return &keyring->keys[keyring->n++];
}

static struct keyring_handshake *add_handshake(struct keyring *keyring)
{
	if (keyring->n_seen == keyring->cap_seen) {
		keyring->cap_seen = keyring->cap_seen * 2 + 16;
		keyring->seen = xrealloc(keyring->seen, keyring->cap_seen * sizeof *keyring->seen);
	}
	return &keyring->seen[keyring->n_seen++];
}

const struct keyring_key *keyring_find(const struct keyring *keyring, enum keyring_kind kind,
				       uint32_t id)
{
	unsigned i;

	for (i = 0; i < keyring->n; i++)
		if (keyring->keys[i].id == id && keyring->keys[i].kind == kind)
			return &keyring->keys[i];
	return NULL;
}

/* ---- expiry ------------------------------------------------------------------------------ */

/* Removes handshakes that can no longer be replayed because one of their prekeys is gone. */
static void prune_handshakes(struct keyring *keyring)
{
	unsigned i, remaining = 0;

	for (i = 0; i < keyring->n_seen; i++) {
		const struct keyring_handshake *handshake = &keyring->seen[i];

		if (keyring_find(keyring, handshake->suite, handshake->spk_id) &&
		    (!handshake->opk_id ||
		     keyring_find(keyring, KEYRING_ONE_TIME, handshake->opk_id)) &&
		    (!handshake->kem_id ||
		     keyring_find(keyring, KEYRING_KEM_ONE_TIME, handshake->kem_id) ||
		     keyring_find(keyring, KEYRING_KEM_LAST_RESORT, handshake->kem_id)))
			keyring->seen[remaining++] = *handshake;
	}
	keyring->n_seen = remaining;
}

/* Deletes the keys that match a predicate. Returns true if any were deleted. */
static bool delete_keys_if(struct keyring *keyring,
			   bool (*predicate)(const struct keyring_key *k, void *arg), void *arg)
{
	unsigned i, remaining = 0, old_count = keyring->n;

	for (i = 0; i < old_count; i++)
		if (!predicate(&keyring->keys[i], arg))
			keyring->keys[remaining++] = keyring->keys[i];
	if (remaining == old_count)
		return false;
	prim_wipe(keyring->keys + remaining, (old_count - remaining) * sizeof *keyring->keys);
	keyring->n = remaining;
	prune_handshakes(keyring);
	return true;
}

static bool is_used_one_time(const struct keyring_key *k, void *arg)
{
	(void)arg;
	return k->used && is_one_time(k->kind);
}

bool keyring_delete_used(struct keyring *keyring)
{
	return delete_keys_if(keyring, is_used_one_time, NULL);
}

/* The thresholds that is_expired() applies, indexed by key kind. */
struct expiry_limits {
	uint64_t now_ms;
	uint32_t first_unclaimed[KEYRING_KEM_LAST_RESORT + 1]; /* lower IDs were claimed */
	uint32_t first_kept[KEYRING_KEM_LAST_RESORT + 1];      /* lower IDs exceed the limit */
};

static bool is_expired(const struct keyring_key *k, void *arg)
{
	const struct expiry_limits *limits = arg;
	unsigned days = is_one_time(k->kind) ? KEYRING_CLAIMED_DAYS : KEYRING_RETIRED_DAYS;

	return k->id < limits->first_kept[k->kind] ||
	       (k->retired_ms && limits->now_ms > k->retired_ms &&
		limits->now_ms - k->retired_ms > days * KEYRING_DAY_MS);
}

/* Starts the lifetime of each newly claimed one-time prekey. Its age does not matter: the message
 * that uses a years-old key may be in the inbox now. Returns true if any key has changed. */
static bool retire_claimed(struct keyring *keyring, const struct expiry_limits *limits)
{
	bool changed = false;
	unsigned i;

	for (i = 0; i < keyring->n; i++) {
		struct keyring_key *k = &keyring->keys[i];
		bool claimed = k->published && k->id < limits->first_unclaimed[k->kind];

		if (!is_one_time(k->kind) || claimed == (k->retired_ms != 0))
			continue;
		k->retired_ms = !claimed ? 0 : limits->now_ms ? limits->now_ms : 1;
		changed = true;
	}
	return changed;
}

/* Returns the ID of the n-th newest key of a kind. Unless `all` is set, only published keys
 * count. */
static uint32_t nth_newest(const struct keyring *keyring, unsigned kind, unsigned n, bool all)
{
	uint32_t id = all ? 0 : keyring->next_id; /* with fewer than n keys, none is evicted */
	unsigned i;

	for (i = keyring->n; i-- > 0 && n > 0;)
		if (keyring->keys[i].kind == kind && (all || keyring->keys[i].published)) {
			if (--n == 0)
				return keyring->keys[i].id;
			if (!all)
				id = keyring->keys[i].id;
		}
	return id;
}

/* ---- generation -------------------------------------------------------------------------- */

static void generate_key(struct keyring *keyring, unsigned kind, uint64_t now_ms, struct rand *rand)
{
	struct keyring_key *k = add_key(keyring);

	AN(keyring->next_id < UINT32_MAX);
	k->kind = (uint8_t)kind;
	k->id = keyring->next_id++;
	k->created_ms = now_ms;
	rand_fill(rand, k->secret, secret_len(kind));
}

static const struct keyring_key *newest_key(const struct keyring *keyring, unsigned kind)
{
	unsigned i;

	for (i = keyring->n; i-- > 0;)
		if (keyring->keys[i].kind == kind)
			return &keyring->keys[i];
	return NULL;
}

static bool rotate_if_due(struct keyring *keyring, unsigned kind, uint64_t now_ms,
			  struct rand *rand)
{
	const struct keyring_key *k = newest_key(keyring, kind);

	/* A key that was created while the clock was far ahead would otherwise never be rotated. */
	if (k && k->created_ms > now_ms + KEYRING_ROTATION_DAYS * KEYRING_DAY_MS) {
		keyring->keys[k - keyring->keys].created_ms = now_ms;
		return true;
	}
	if (k && now_ms < k->created_ms + KEYRING_ROTATION_DAYS * KEYRING_DAY_MS)
		return false;
	generate_key(keyring, kind, now_ms, rand);
	return true;
}

static bool refill_if_low(struct keyring *keyring, unsigned kind, unsigned remaining, unsigned low,
			  unsigned full, uint64_t now_ms, struct rand *rand)
{
	unsigned i, count = remaining;

	for (i = 0; i < keyring->n; i++) /* count keys that await upload */
		count += keyring->keys[i].kind == kind && !keyring->keys[i].published;
	if (count > low)
		return false;
	for (; count < full; count++)
		generate_key(keyring, kind, now_ms, rand);
	return true;
}

bool keyring_maintain(struct keyring *keyring, unsigned suites,
		      const struct keyring_counts *remaining, uint64_t now_ms, struct rand *rand)
{
	bool changed = false;
	struct expiry_limits limits = { .now_ms = now_ms };

	if (suites & 1u << SUITE_CLASSIC)
		changed |= rotate_if_due(keyring, KEYRING_SIGNED_CLASSIC, now_ms, rand);
	if (suites & 1u << SUITE_HYBRID) {
		changed |= rotate_if_due(keyring, KEYRING_SIGNED_HYBRID, now_ms, rand);
		changed |= rotate_if_due(keyring, KEYRING_KEM_LAST_RESORT, now_ms, rand);
		changed |= refill_if_low(keyring, KEYRING_KEM_ONE_TIME, remaining->kem,
					 KEYRING_KEM_LOW, KEYRING_KEM_FULL, now_ms, rand);
	}
	changed |= refill_if_low(keyring, KEYRING_ONE_TIME, remaining->one_time,
				 KEYRING_ONE_TIME_LOW, KEYRING_ONE_TIME_FULL, now_ms, rand);
	limits.first_unclaimed[KEYRING_ONE_TIME] = nth_newest(keyring, KEYRING_ONE_TIME,
							      remaining->one_time, false);
	limits.first_unclaimed[KEYRING_KEM_ONE_TIME] = nth_newest(keyring, KEYRING_KEM_ONE_TIME,
								  remaining->kem, false);
	limits.first_kept[KEYRING_ONE_TIME] = nth_newest(keyring, KEYRING_ONE_TIME,
							 KEYRING_ONE_TIME_MAX, true);
	limits.first_kept[KEYRING_KEM_ONE_TIME] = nth_newest(keyring, KEYRING_KEM_ONE_TIME,
							     KEYRING_KEM_MAX, true);
	changed |= retire_claimed(keyring, &limits);
	return delete_keys_if(keyring, is_expired, &limits) || changed;
}

/* ---- publication ------------------------------------------------------------------------- */

static void publish_signed(const struct keyring_key *k, const struct device_identity *self,
			   struct prekeys *out)
{
	struct prekey_signed *s = &out->signed_keys[out->n_signed++];

	s->id = k->id;
	s->suite = k->kind; /* signed prekey kinds equal the suite numbers */
	prim_dh_public(s->key, k->secret);
	prekey_signed_sign(s, &self->ik);
}

static void publish_kem(const struct keyring_key *k, const struct device_identity *self,
			struct prekeys *out)
{
	struct prekey_kem *s = &out->kem[out->n_kem++];
	uint8_t sk[PRIM_KEM_SK];

	s->id = k->id;
	s->kind = k->kind == KEYRING_KEM_LAST_RESORT ? PREKEY_LAST_RESORT : PREKEY_ONE_TIME;
	prim_kem_from_seed(s->key, sk, k->secret);
	prim_wipe(sk, sizeof sk);
	prekey_kem_sign(s, &self->ik);
}

/* The loops produce the order that base/proto/prekey.h requires: by kind, then by ID. The keys
 * fit in `out` because keyring_maintain() counts unpublished keys when it refills. */
uint32_t keyring_prepare_upload(const struct keyring *keyring, const struct device_identity *self,
				struct prekeys *out)
{
	uint32_t last_id = 0;
	unsigned kind, i;

	memset(out, 0, sizeof *out);
	for (kind = KEYRING_SIGNED_CLASSIC; kind <= KEYRING_KEM_LAST_RESORT; kind++)
		for (i = 0; i < keyring->n; i++) {
			const struct keyring_key *k = &keyring->keys[i];

			/* The server stores only the newest signed prekey. */
			if (k->kind != kind || k->published ||
			    (!is_one_time(kind) && k != newest_key(keyring, kind)))
				continue;
			if (k->id > last_id)
				last_id = k->id;
			if (is_kem(kind)) {
				publish_kem(k, self, out);
			} else if (kind == KEYRING_ONE_TIME) {
				struct prekey_one_time *one = &out->one_time[out->n_one_time++];

				one->id = k->id;
				prim_dh_public(one->key, k->secret);
			} else {
				publish_signed(k, self, out);
			}
			AN(out->n_kem <= PREKEYS_KEM_MAX &&
			   out->n_one_time <= PREKEYS_ONE_TIME_MAX);
		}
	return last_id;
}

void keyring_mark_published(struct keyring *keyring, uint32_t last_id, uint64_t now_ms)
{
	const struct keyring_key *last[KEYRING_KEM_LAST_RESORT + 1] = { NULL };
	unsigned i;

	for (i = keyring->n; i-- > 0;) {
		struct keyring_key *k = &keyring->keys[i];

		if (k->id <= last_id)
			k->published = true;
		if (!k->published || is_one_time(k->kind))
			continue;
		if (!last[k->kind])
			last[k->kind] = k;
		else if (!k->retired_ms)
			k->retired_ms = now_ms ? now_ms : 1;
	}
}

void keyring_mark_unpublished(struct keyring *keyring)
{
	for (struct keyring_key *k = keyring->keys; k < keyring->keys + keyring->n; k++)
		if (!is_one_time(k->kind) && k == newest_key(keyring, k->kind))
			k->published = false;
}

bool keyring_is_replay(const struct keyring *keyring, const uint8_t id[KEYRING_HANDSHAKE_ID])
{
	unsigned i;

	for (i = 0; i < keyring->n_seen; i++)
		if (memcmp(keyring->seen[i].id, id, KEYRING_HANDSHAKE_ID) == 0)
			return true;
	return false;
}

/* Older keys go too, so that none of them is taken for the current one. */
static bool is_signed_prekey_up_to(const struct keyring_key *k, void *arg)
{
	const struct keyring_handshake *handshake = arg;

	return k->kind == handshake->suite && k->id <= handshake->spk_id;
}

bool keyring_is_exhausted(const struct keyring *keyring)
{
	return !newest_key(keyring, KEYRING_SIGNED_HYBRID);
}

void keyring_record_handshake(struct keyring *keyring, const struct keyring_handshake *handshake)
{
	unsigned i;

	for (i = 0; i < keyring->n; i++) {
		struct keyring_key *k = &keyring->keys[i];

		if (is_one_time(k->kind) &&
		    k->id == (is_kem(k->kind) ? handshake->kem_id : handshake->opk_id))
			k->used = true;
	}
	*add_handshake(keyring) = *handshake;
	if (keyring->n_seen == KEYRING_SEEN_MAX)
		delete_keys_if(keyring, is_signed_prekey_up_to, &keyring->seen[0]);
}

/* ---- serialization ----------------------------------------------------------------------- */

enum { VERSION = 1, PUBLISHED = 1, USED = 2, RETIRED = 4 };

void keyring_encode(const struct keyring *keyring, struct buf *out)
{
	unsigned i;

	/* Reserve the full size, because reallocation would leave keys in freed memory. */
	buf_reserve(out, 32 + keyring->n * (2 + 5 + 10 + 10 + (size_t)PRIM_KEM_SEED) +
				 keyring->n_seen * (KEYRING_HANDSHAKE_ID + 1 + 3 * 5));
	buf_u8(out, VERSION);
	buf_varint(out, keyring->next_id);
	buf_varint(out, keyring->n);
	for (i = 0; i < keyring->n; i++) {
		const struct keyring_key *k = &keyring->keys[i];

		buf_u8(out, k->kind);
		buf_u8(out, (uint8_t)((k->published ? PUBLISHED : 0) | (k->used ? USED : 0) |
				      (k->retired_ms ? RETIRED : 0)));
		buf_varint(out, k->id);
		buf_varint(out, k->created_ms);
		if (k->retired_ms)
			buf_varint(out, k->retired_ms);
		buf_put(out, k->secret, secret_len(k->kind));
	}
	buf_varint(out, keyring->n_seen);
	for (i = 0; i < keyring->n_seen; i++) {
		const struct keyring_handshake *handshake = &keyring->seen[i];

		buf_put(out, handshake->id, KEYRING_HANDSHAKE_ID);
		buf_u8(out, handshake->suite);
		buf_varint(out, handshake->spk_id);
		buf_varint(out, handshake->opk_id);
		buf_varint(out, handshake->kem_id);
	}
}

static void decode_key(struct keyring *keyring, struct cursor *c)
{
	struct keyring_key *k = add_key(keyring);
	uint8_t flags;

	k->kind = cursor_u8(c);
	flags = cursor_u8(c);
	k->published = flags & PUBLISHED;
	k->used = flags & USED;
	k->id = cursor_varint32(c);
	k->created_ms = cursor_varint(c);
	if (flags & RETIRED)
		k->retired_ms = cursor_varint(c);
	cursor_copy(c, k->secret, secret_len(k->kind));
	if (k->kind < KEYRING_SIGNED_CLASSIC || k->kind > KEYRING_KEM_LAST_RESORT ||
	    flags & ~(PUBLISHED | USED | RETIRED) || !(flags & RETIRED) != !k->retired_ms ||
	    k->id >= keyring->next_id || k->id <= (keyring->n > 1 ? k[-1].id : 0))
		c->bad = true;
}

static void decode_handshake(struct keyring *keyring, struct cursor *c)
{
	struct keyring_handshake *handshake = add_handshake(keyring);
	memset(handshake, 0, sizeof *handshake);
	cursor_copy(c, handshake->id, KEYRING_HANDSHAKE_ID);
	handshake->suite = cursor_u8(c);
	handshake->spk_id = cursor_varint32(c);
	handshake->opk_id = cursor_varint32(c);
	handshake->kem_id = cursor_varint32(c);
	if (handshake->suite != SUITE_CLASSIC && handshake->suite != SUITE_HYBRID)
		c->bad = true;
}

int keyring_decode(struct keyring *keyring, const void *in, size_t len, struct err *e)
{
	struct cursor c = cursor_of(in, len);
	uint8_t version = cursor_u8(&c);
	uint64_t n;

	keyring_init(keyring);
	if (!c.bad && version != VERSION)
		return err_set(e, ERR_VERSION, "cannot load prekeys: unsupported version %u",
			       version);
	keyring->next_id = cursor_varint32(&c);
	for (n = cursor_varint(&c); n > 0 && !c.bad; n--)
		decode_key(keyring, &c);
	n = cursor_varint(&c);
	if (n >= KEYRING_SEEN_MAX)
		c.bad = true;
	for (; n > 0 && !c.bad; n--)
		decode_handshake(keyring, &c);
	if (cursor_done(&c) && keyring->next_id > 0)
		return 0;
	keyring_release(keyring);
	return err_set(e, ERR_FORMAT, "cannot load prekeys: the data is corrupt");
}

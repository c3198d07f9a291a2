/* Encodes, signs and verifies changes to a chat group. The format is described in
 * group_change.h. */
#include "base/proto/group_change.h"
#include "base/assert.h"
#include "base/codec/big_endian.h"
#include "base/codec/cbor.h"

#define LATER_SIGNERS_MAX 512 /* further ones have all their signatures verified */

/* The fields that each action allows. */
static const struct action_schema {
	uint16_t targets_min, targets_max, data_max;
	bool role, number;
} schemas[] = { [GROUPCHANGE_CREATE] = { .targets_max = GROUPCHANGE_TARGETS_MAX,
					 .data_max = GROUPCHANGE_DATA_MAX },
		[GROUPCHANGE_ADD] = { .targets_min = 1, .targets_max = GROUPCHANGE_TARGETS_MAX },
		[GROUPCHANGE_REMOVE] = { .targets_min = 1, .targets_max = GROUPCHANGE_TARGETS_MAX },
		[GROUPCHANGE_LEAVE] = { 0 },
		[GROUPCHANGE_ROLE] = { .targets_min = 1, .targets_max = 1, .role = true },
		[GROUPCHANGE_TITLE] = { .data_max = GROUPCHANGE_DATA_MAX },
		[GROUPCHANGE_TIMER] = { .number = true },
		[GROUPCHANGE_RULES] = { .number = true },
		[GROUPCHANGE_INVITE] = { .data_max = SIGN_PUBLIC_LEN },
		[GROUPCHANGE_JOIN] = { 0 },
		[GROUPCHANGE_DEVICE] = { .number = true },
		[GROUPCHANGE_EVICTED] = { 0 },
		[GROUPCHANGE_REREGISTERED] = { .number = true },
		[GROUPCHANGE_APPROVE] = { .targets_min = 1, .targets_max = 1 },
		[GROUPCHANGE_REKEY] = { .data_max = SHA256_LEN } };

/* ---- Identities -------------------------------------------------------------------------- */

struct group_identity group_identity_of(const struct devlist *l)
{
	struct group_identity identity = { .list_epoch = l->epoch };

	memcpy(identity.fingerprint, l->fingerprint, sizeof identity.fingerprint);
	return identity;
}

bool group_identity_equal(const struct group_identity *a, const struct group_identity *b)
{
	return memcmp(a->fingerprint, b->fingerprint, sizeof a->fingerprint) == 0;
}

bool group_identity_owns(const struct group_identity *identity, const struct devlist *l)
{
	return identity->list_epoch &&
	       memcmp(identity->fingerprint, l->fingerprint, sizeof l->fingerprint) == 0;
}

void group_identity_put(struct buf *out, const struct group_identity *identity)
{
	buf_put(out, identity->fingerprint, sizeof identity->fingerprint);
	put_be32(buf_extend(out, 4), identity->list_epoch);
}

void group_identity_get(struct cursor *c, struct group_identity *identity)
{
	static const struct group_identity none;
	uint8_t epoch[4] = { 0 };

	cursor_copy(c, identity->fingerprint, sizeof identity->fingerprint);
	cursor_copy(c, epoch, sizeof epoch);
	identity->list_epoch = get_be32(epoch);
	c->bad |= !identity->list_epoch != group_identity_equal(identity, &none);
}

uint64_t group_derive_id(const struct devlist *creator, const uint8_t nonce[SHA256_LEN])
{
	static const char label[] = "quipu/1 group-id";
	const struct hash_part parts[] = { { label, sizeof label - 1 },
					   { creator->fingerprint, sizeof creator->fingerprint },
					   { nonce, SHA256_LEN } };
	uint8_t hash[SHA256_LEN];

	sha256_parts(parts, 3, hash);
	return get_be64(hash) | 1ull << 63;
}

/* ---- Encoding and decoding --------------------------------------------------------------- */

/* Returns how many of the fields 11 and 12 the change has. */
static unsigned count_key_fields(const struct groupchange *c)
{
	return (unsigned)(c->n && groupchange_admits(c)) + !groupchange_is_server_issued(c);
}

static void put_key_fields(struct buf *b, const struct groupchange *c)
{
	struct buf value = BUF_INIT;

	for (uint32_t i = 0; groupchange_admits(c) && i < c->n; i++)
		group_identity_put(&value, &c->identities[i]);
	if (value.len)
		cbor_put_bytes_at(b, 11, value.data, value.len);
	if (!groupchange_is_server_issued(c)) {
		buf_clear(&value);
		devlist_encode(&value, &c->list);
		cbor_put_bytes_at(b, 12, value.data, value.len);
	}
	buf_release(&value);
}

static void get_key_fields(struct cursor *c, struct groupchange *g)
{
	const uint8_t *list;
	size_t n;

	if (g->n && groupchange_admits(g)) {
		cbor_expect_key(c, 11);
		if (cbor_expect(c, CBOR_BYTES) != (uint64_t)g->n * GROUP_IDENTITY_LEN)
			c->bad = true;
		for (uint32_t i = 0; i < g->n; i++)
			group_identity_get(c, &g->identities[i]);
	}
	if (groupchange_is_server_issued(g))
		return;
	cbor_expect_key(c, 12);
	list = cbor_string(c, CBOR_BYTES, DEVLIST_BYTES_MAX, &n);
	if (!list || devlist_decode(&g->list, list, n, NULL))
		c->bad = true;
}

static void put_body(struct buf *b, const struct groupchange *c)
{
	unsigned fields = 6u + (c->n != 0) + (c->role != 0) + (c->data_len != 0) + (c->number != 0);
	uint32_t i;

	AN(c->n <= GROUPCHANGE_TARGETS_MAX && c->data_len <= GROUPCHANGE_DATA_MAX);
	cbor_put_head(b, CBOR_MAP, fields + count_key_fields(c));
	cbor_put_uint_at(b, 1, c->group);
	cbor_put_uint_at(b, 2, c->epoch);
	cbor_put_bytes_at(b, 3, c->previous, sizeof c->previous);
	cbor_put_uint_at(b, 4, c->action);
	if (c->n) {
		cbor_put_head(b, CBOR_UINT, 5);
		cbor_put_head(b, CBOR_ARRAY, c->n);
		for (i = 0; i < c->n; i++)
			cbor_put_head(b, CBOR_UINT, c->targets[i]);
	}
	if (c->role)
		cbor_put_uint_at(b, 6, c->role);
	cbor_put_uint_at(b, 7, c->actor);
	cbor_put_uint_at(b, 8, c->device);
	if (c->data_len)
		cbor_put_bytes_at(b, 9, c->data, c->data_len);
	if (c->number)
		cbor_put_uint_at(b, 10, c->number);
	put_key_fields(b, c);
}

static void put_signatures(struct buf *b, const struct groupchange *c)
{
	if (!groupchange_is_server_issued(c))
		buf_put(b, c->signature, SIGN_LEN);
	if (c->action == GROUPCHANGE_JOIN)
		buf_put(b, c->invite_signature, SIGN_LEN);
}

void groupchange_encode(struct buf *out, const struct groupchange *c)
{
	put_body(out, c);
	put_signatures(out, c);
}

/* Returns true if the next map key is `key`, which must be below 24 (a one-byte encoding). */
static bool next_key_is(const struct cursor *c, unsigned key)
{
	return !c->bad && cursor_left(c) && *c->p == key;
}

static void get_targets(struct cursor *c, struct groupchange *g)
{
	uint64_t n, i;

	cbor_expect_key(c, 5);
	n = cbor_expect(c, CBOR_ARRAY);
	if (n < 1 || n > GROUPCHANGE_TARGETS_MAX)
		c->bad = true;
	for (i = 0; i < n && !c->bad; i++) {
		g->targets[i] = cbor_expect(c, CBOR_UINT);
		if (g->targets[i] <= (i ? g->targets[i - 1] : 0) || g->targets[i] >> 63)
			c->bad = true;
	}
	g->n = c->bad ? 0 : (uint32_t)n;
}

static void get_data(struct cursor *c, struct groupchange *g)
{
	const uint8_t *p;
	size_t n;

	cbor_expect_key(c, 9);
	p = cbor_string(c, CBOR_BYTES, GROUPCHANGE_DATA_MAX, &n);
	if (!p || n == 0) {
		c->bad = true;
		return;
	}
	memcpy(g->data, p, n);
	g->data_len = (uint16_t)n;
}

static void get_body(struct cursor *c, struct groupchange *g)
{
	uint64_t fields = cbor_expect(c, CBOR_MAP);

	g->group = cbor_uint_at(c, 1, UINT64_MAX);
	g->epoch = (uint32_t)cbor_uint_at(c, 2, UINT32_MAX);
	cbor_bytes_at(c, 3, g->previous, sizeof g->previous);
	g->action = (uint8_t)cbor_uint_at(c, 4, GROUPCHANGE_REKEY);
	if (next_key_is(c, 5))
		get_targets(c, g);
	if (next_key_is(c, 6)) {
		g->role = (uint8_t)cbor_uint_at(c, 6, GROUP_ROLE_ADMIN);
		c->bad |= g->role == 0;
	}
	g->actor = cbor_uint_at(c, 7, UINT64_MAX >> 1);
	g->device = (uint32_t)cbor_uint_at(c, 8, UINT32_MAX);
	/* A signature byte could resemble a key, so use the entry count to find the end of the
	 * map. */
	fields -= 6u + (g->n != 0) + (g->role != 0);
	if (fields && next_key_is(c, 9)) {
		get_data(c, g);
		fields--;
	}
	if (fields && next_key_is(c, 10)) {
		g->number = (uint32_t)cbor_uint_at(c, 10, UINT32_MAX);
		c->bad |= g->number == 0;
		fields--;
	}
	if (fields != count_key_fields(g))
		c->bad = true;
	get_key_fields(c, g);
}

/* Returns a description of the first invalid field, or NULL if the change is valid. */
static const char *validate_fields(const struct groupchange *g)
{
	const struct action_schema *s = &schemas[g->action];

	if (g->action == 0)
		return "the action is missing";
	if (!(g->group >> 63) || g->actor == 0)
		return "the group or account ID is out of range";
	if ((g->device == 0) != groupchange_is_server_issued(g))
		return "the device ID must be 0 if and only if the server issued the change";
	if (g->epoch == 0 || (g->epoch == 1) != (g->action == GROUPCHANGE_CREATE))
		return "the epoch is inconsistent with the action";
	if (g->device && g->list.account != g->actor)
		return "the device list belongs to another account";
	if (g->n < s->targets_min || g->n > s->targets_max)
		return "wrong number of targets for the action";
	if (g->data_len > s->data_max ||
	    (g->action == GROUPCHANGE_INVITE && g->data_len % SIGN_PUBLIC_LEN) ||
	    (g->action == GROUPCHANGE_REKEY && g->data_len != SHA256_LEN))
		return "wrong data length for the action";
	if ((g->role != 0) != s->role ||
	    (g->number && !s->number && !groupchange_concerns_request(g)))
		return "the role or number field does not match the action";
	return NULL;
}

int groupchange_decode(struct groupchange *g, const void *p, size_t n, struct err *e)
{
	struct cursor c = cursor_of(p, n);
	const char *reason;

	memset(g, 0, sizeof *g);
	if (n > GROUPCHANGE_BYTES_MAX)
		return err_set(e, ERR_FORMAT,
			       "invalid group change: %zu bytes exceeds the size limit", n);
	get_body(&c, g);
	if (!groupchange_is_server_issued(g))
		cursor_copy(&c, g->signature, SIGN_LEN);
	if (g->action == GROUPCHANGE_JOIN)
		cursor_copy(&c, g->invite_signature, SIGN_LEN);
	reason = cursor_done(&c) ? validate_fields(g) : "malformed or non-canonical encoding";
	if (reason) {
		memset(g, 0, sizeof *g);
		return err_set(e, ERR_FORMAT, "invalid group change: %s", reason);
	}
	sha256(p, n, g->hash);
	return 0;
}

/* ---- Signatures -------------------------------------------------------------------------- */

void groupchange_sign(struct groupchange *c, const struct sign_key *identity,
		      const struct sign_key *invite)
{
	struct buf b = BUF_INIT;

	AN(!identity == groupchange_is_server_issued(c));
	AN(!invite == (c->action != GROUPCHANGE_JOIN));
	put_body(&b, c);
	if (identity)
		sign_message(c->signature, SIGN_GROUP_CHANGE, b.data, b.len, identity);
	if (invite)
		sign_message(c->invite_signature, SIGN_GROUP_CHANGE, b.data, b.len, invite);
	put_signatures(&b, c);
	sha256(b.data, b.len, c->hash);
	buf_release(&b);
}

static bool verify_signature(const struct groupchange *c, const uint8_t *sig, const uint8_t *key)
{
	struct buf b = BUF_INIT;
	bool ok;

	put_body(&b, c);
	ok = sign_verify(sig, SIGN_GROUP_CHANGE, b.data, b.len, key);
	buf_release(&b);
	return ok;
}

/* A list's hash covers its signature. */
static bool list_is_signed(const struct devlist *l, struct groupchange_cache *cache)
{
	const size_t slots = sizeof cache->lists / sizeof *cache->lists;
	uint8_t *slot = cache ? cache->lists[get_u32(l->hash) % slots] : NULL;

	if (slot && memcmp(slot, l->hash, SHA256_LEN) == 0)
		return true;
	if (!devlist_signature_valid(l))
		return false;
	if (slot)
		memcpy(slot, l->hash, SHA256_LEN);
	return true;
}

static int verify_change(const struct groupchange *c, struct groupchange_cache *cache,
			 struct err *e)
{
	const struct devlist_device *d = devlist_device(&c->list, c->device);

	if (groupchange_is_server_issued(c))
		return 0;
	if (c->action == GROUPCHANGE_CREATE && c->group != group_derive_id(&c->list, c->previous))
		return err_set(e, ERR_SIGNATURE,
			       "the group ID does not derive from its first change");
	if (!d || !list_is_signed(&c->list, cache) ||
	    !verify_signature(c, c->signature, d->identity))
		return err_set(e, ERR_SIGNATURE, "the group change is not signed by device %u",
			       c->device);
	return 0;
}

int groupchange_verify(const struct groupchange *c, struct err *e)
{
	return verify_change(c, NULL, e);
}

/* The devices that have validly signed a later change of the chain. */
struct later_signers {
	size_t n;
	struct {
		uint8_t list_hash[SHA256_LEN];
		uint32_t device;
	} items[LATER_SIGNERS_MAX];
};

static bool is_authentic(const struct groupchange *c, struct later_signers *later,
			 struct groupchange_cache *cache)
{
	/* The ID of a new group must be checked in any case. */
	for (size_t i = 0; c->action != GROUPCHANGE_CREATE && i < later->n; i++)
		if (!memcmp(later->items[i].list_hash, c->list.hash, SHA256_LEN) &&
		    later->items[i].device == c->device)
			return true;
	if (verify_change(c, cache, NULL))
		return false;
	/* A joining device signs a hash that it has from the server, without seeing the chain. */
	if (c->device && c->action != GROUPCHANGE_JOIN && later->n < LATER_SIGNERS_MAX) {
		memcpy(later->items[later->n].list_hash, c->list.hash, SHA256_LEN);
		later->items[later->n++].device = c->device;
	}
	return true;
}

size_t groupchange_verify_chain(const struct bytes *changes, size_t n,
				struct groupchange_cache *cache)
{
	struct later_signers later = { 0 };
	uint8_t expected_hash[SHA256_LEN] = { 0 };
	uint32_t expected_epoch = 0;
	size_t authentic = n;
	struct groupchange c;

	for (size_t i = n; i--;) {
		bool decoded = !groupchange_decode(&c, changes[i].data, changes[i].len, NULL);

		/* The epochs keep a leave with GROUPCHANGE_ANY_EPOCH from covering anything. */
		if (!decoded || c.epoch != expected_epoch ||
		    memcmp(c.hash, expected_hash, SHA256_LEN))
			later.n = 0;
		if (!decoded || !is_authentic(&c, &later, cache))
			authentic = i;
		memcpy(expected_hash, c.previous, SHA256_LEN);
		expected_epoch = c.epoch - 1;
	}
	return authentic;
}

bool groupchange_verify_invite(const struct groupchange *c, const uint8_t invite[SIGN_PUBLIC_LEN])
{
	return c->action == GROUPCHANGE_JOIN && verify_signature(c, c->invite_signature, invite);
}

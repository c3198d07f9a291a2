/* The part of the media state machine that tracks held copies (command.h). A held copy has a row in
 * T_MEDIA like any object, but is charged to no quota and has no expiry time. T_MEDIA_HELD is
 * derived from those rows. Its keys start with a big-endian u64:
 *
 *   0, account (big-endian u64)   struct held_totals; account 0 stands for the shard
 *   account, original ID          the ID of the copy */
#include "base/codec/big_endian.h"
#include "consensus/fsm/policy.h"
#include "media/metadata/fsm.h"

#define TOTALS_KEY_LEN 16
#define COPY_KEY_LEN (8 + MEDIA_ID)

static uint8_t *totals_key(uint8_t key[TOTALS_KEY_LEN], uint64_t account)
{
	put_be64(key, 0);
	put_be64(key + 8, account);
	return key;
}

static uint8_t *copy_key(uint8_t key[COPY_KEY_LEN], uint64_t account, const uint8_t *original)
{
	put_be64(key, account);
	memcpy(key + 8, original, MEDIA_ID);
	return key;
}

struct held_totals held_fsm_totals(struct fsm *m, uint64_t account)
{
	uint8_t key[TOTALS_KEY_LEN];
	const struct held_totals *row = row_get(m->store, T_MEDIA_HELD, totals_key(key, account),
						sizeof key, NULL);

	return row ? *row : (struct held_totals){ 0 };
}

static void update_totals(struct fsm *m, uint64_t account, uint64_t size, int sign)
{
	uint8_t key[TOTALS_KEY_LEN];
	struct held_totals *row = row_put(m->store, T_MEDIA_HELD, totals_key(key, account),
					  sizeof key, sizeof *row);

	row->bytes += (uint64_t)sign * size;
	row->objects += (uint64_t)sign;
	if (!row->objects)
		row_del(m->store, T_MEDIA_HELD, key, sizeof key);
}

void held_fsm_index(struct fsm *m, const uint8_t *id, int sign)
{
	const struct media_row row = *media_get_row(m, id);
	uint8_t key[COPY_KEY_LEN];
	const uint8_t *listed = row_get(m->store, T_MEDIA_HELD,
					copy_key(key, row.account, row.original), sizeof key, NULL);

	/* A slot move can import a newer copy of the same original before it deletes this one. */
	if (sign > 0)
		row_set(m->store, T_MEDIA_HELD, key, sizeof key, id, MEDIA_ID);
	else if (listed && !memcmp(listed, id, MEDIA_ID))
		row_del(m->store, T_MEDIA_HELD, key, sizeof key);
	update_totals(m, row.account, row.size, sign);
	update_totals(m, 0, row.size, sign);
}

static bool describe_copy(struct fsm *m, const uint8_t *id, struct media_held_copy *out)
{
	const struct media_row *row;

	memcpy(out->id, id, MEDIA_ID);
	row = media_get_row(m, out->id);
	if (!row)
		return false;
	memcpy(out->original, row->original, MEDIA_ID);
	memcpy(out->digest, row->digest, SHA256_LEN);
	out->size = row->size;
	out->created_ms = row->created_ms;
	out->backup = row->backup;
	out->stored = row->state == MEDIA_HELD;
	return true;
}

static bool find_copy(struct fsm *m, const uint8_t *original, struct media_held_copy *out)
{
	uint8_t key[COPY_KEY_LEN];
	const uint8_t *id;

	copy_key(key, media_get_row(m, original)->account, original);
	id = row_get(m->store, T_MEDIA_HELD, key, sizeof key, NULL);
	return id && describe_copy(m, id, out);
}

bool held_fsm_find_pending(struct fsm *m, const uint8_t *original, struct media_held_copy *out)
{
	return find_copy(m, original, out) && !out->stored;
}

void held_fsm_keep(struct fsm *m, const uint8_t *id, const uint8_t nonce[16])
{
	struct media_row row = *media_get_row(m, id);
	struct media_held_copy copy;

	/* An ID recurs only with the same contents (media_id_derive()), so one copy is enough. */
	if (!policy_holds(m, row.account) || find_copy(m, id, &copy))
		return;
	memcpy(copy.id, id, MEDIA_ID);
	do
		media_id_conceal(copy.id, nonce);
	while (media_get_row(m, copy.id));
	memcpy(row.original, id, MEDIA_ID);
	row.state = MEDIA_HELD_PENDING;
	row.location = LOCATION_STORE;
	row.queue_position = row.expires_ms = 0;
	row_set(m->store, T_MEDIA, copy.id, MEDIA_ID, &row, sizeof row);
	held_fsm_index(m, copy.id, 1);
}

/* ---- Queries ----------------------------------------------------------------------------- */

struct copy_listing {
	uint64_t account;
	struct buf *ids;
};

static bool on_copy_row(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	struct copy_listing *l = arg;

	if (klen != COPY_KEY_LEN || len != MEDIA_ID || get_be64(key) != l->account ||
	    l->ids->len >= MEDIA_IDS_MAX * MEDIA_ID)
		return false;
	buf_put(l->ids, val, MEDIA_ID);
	return true;
}

static int list_copies(struct fsm *m, uint64_t account, const uint8_t *first, struct buf *ids,
		       struct err *e)
{
	uint8_t key[COPY_KEY_LEN];

	return row_walk_from(m->store, T_MEDIA_HELD, copy_key(key, account, first), sizeof key,
			     on_copy_row, &(struct copy_listing){ account, ids }, e);
}

struct release_search {
	struct fsm *fsm;
	struct bytes held;
	uint64_t accounts[MEDIA_IDS_MAX];
	unsigned n;
};

static bool on_totals_row(void *arg, const void *key, unsigned klen, const void *, uint32_t)
{
	struct release_search *s = arg;
	uint64_t account;

	if (klen != TOTALS_KEY_LEN)
		return false;
	account = get_be64((const uint8_t *)key + 8);
	if (account && !held_keys_contain(s->held, account) && fsm_key_readable(s->fsm, account))
		s->accounts[s->n++] = account;
	return s->n < MEDIA_IDS_MAX;
}

int held_fsm_list_released(struct fsm *m, struct buf *ids, struct err *e)
{
	struct buf held = BUF_INIT;
	struct release_search s = { .fsm = m, .held = policy_copy_held_keys(m, &held) };
	int rv = row_walk(m->store, T_MEDIA_HELD, on_totals_row, &s, e);

	for (unsigned i = 0; !rv && i < s.n; i++)
		rv = list_copies(m, s.accounts[i], (uint8_t[MEDIA_ID]){ 0 }, ids, e);
	buf_release(&held);
	return rv;
}

OP_HANDLER(media_list_held)
{
	struct buf ids = BUF_INIT;
	int rv = list_copies(m, req->account, req->first, &ids, ctx->err);

	for (size_t i = 0; i < ids.len / MEDIA_ID; i++) {
		struct media_held_copy copy;

		if (!describe_copy(m, ids.data + i * MEDIA_ID, &copy))
			continue;
		if (i < MEDIA_IDS_MAX - 1)
			media_held_copy_put(&ctx->scratch, &copy);
		else
			memcpy(res->next, copy.original, MEDIA_ID);
	}
	res->copies = buf_bytes(&ctx->scratch);
	buf_release(&ids);
	return rv;
}

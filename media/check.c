/* shard: its sums -> pages of rows, by id -> for each final one a look into the store. */
#include "media/check.h"
#include "base/bytes.h"
#include "consensus/node_admin.h"
#include "media/service.h"

#include <string.h>

#define ENTRY (MEDIA_ID + MEDIA_ROW)

static void shard_next(struct check *c);
static void object_next(struct check *c);

static void ask(struct check *c, const void *key, size_t n,
		void (*cb)(struct service_call *, int, const struct result *))
{
	struct query q = { .type = QUERY_MEDIA, .account = 1, .key_len = (uint8_t)n };

	memcpy(q.key, key, n);
	c->call = (struct service_call){ .cb = cb, .arg = c };
	c->calling = true;
	service_query(node_client(c->depot->node), c->shard, &q, &c->call);
}

/* ---- objects ------------------------------------------------------------------------- */

static void bad(struct check *c, const char *name)
{
	if (c->bad.len < CHECK_BAD_MAX * MEDIA_NAME)
		buf_put(&c->bad, name, MEDIA_NAME);
}

static const uint8_t *row_at(const struct check *c)
{
	return c->page.data + c->at + MEDIA_ID;
}

static bool on_part(struct media_store_call *sc, const void *p, size_t n)
{
	struct check *c = sc->arg;

	digest_put(c->hash, p, n);
	return true;
}

static void on_object(struct media_store_call *sc, int status, const struct err *e)
{
	struct check *c = sc->arg;
	const uint8_t *row = row_at(c);
	uint8_t got[DIGEST_LEN];
	bool good = !status && sc->size == get_u64(row + MR_SIZE) &&
		    !memcmp(sc->digest, row + MR_DIGEST, SHA256_LEN);

	(void)e;
	c->storing = false;
	if (c->hash) {
		digest_end(c->hash, got);
		c->hash = NULL;
		good = good && !memcmp(got, row + MR_DIGEST, SHA256_LEN);
	}
	c->seen++;
	c->missing += status == ERR_NOT_FOUND;
	c->damaged += !good && status != ERR_NOT_FOUND;
	if (!good)
		bad(c, sc->name);
	c->at += ENTRY;
	object_next(c);
}

static void look(struct check *c)
{
	struct media_store *s = c->depot->store;

	memset(&c->store, 0, sizeof c->store);
	media_name(c->store.name, c->page.data + c->at);
	c->store.part = on_part;
	c->store.done = on_object;
	c->store.arg = c;
	c->store.len = get_u64(row_at(c) + MR_SIZE);
	c->storing = true;
	if (c->depth == CHECK_BYTES) {
		c->hash = digest_new(DIGEST_SHA256);
		s->ops->get(s, &c->store);
	} else {
		s->ops->head(s, &c->store);
	}
}

static void on_page(struct service_call *call, int status, const struct result *r)
{
	struct check *c = call->arg;

	c->calling = false;
	buf_clear(&c->page);
	c->at = 0;
	if (status || r->status) {
		c->failed++;
	} else if (r->records_len) {
		buf_put(&c->page, r->records, r->records_len);
		memcpy(c->last, c->page.data + c->page.len - ENTRY, MEDIA_ID);
		object_next(c);
		return;
	}
	c->shard++;
	shard_next(c);
}

static void page_next(struct check *c)
{
	uint8_t key[1 + MEDIA_ID] = { MEDIA_ASK_LIST };

	memcpy(key + 1, c->last, MEDIA_ID);
	ask(c, key, sizeof key, on_page);
}

static void object_next(struct check *c)
{
	while (c->at < c->page.len && get_u32(row_at(c) + MR_STATE) != MEDIA_FINAL)
		c->at += ENTRY;
	if (c->at < c->page.len)
		look(c);
	else
		page_next(c);
}

/* ---- shards -------------------------------------------------------------------------- */

static void on_use(struct service_call *call, int status, const struct result *r)
{
	struct check *c = call->arg;

	c->calling = false;
	if (status || r->status || r->records_len < 16) {
		c->failed++;
		c->shard++;
		shard_next(c);
		return;
	}
	c->bytes += get_u64(r->records);
	c->objects += get_u32(r->records + 8);
	if (c->depth == CHECK_COUNT || !get_u32(r->records + 12)) {
		c->shard++;
		shard_next(c);
		return;
	}
	memset(c->last, 0, sizeof c->last);
	page_next(c);
}

static void shard_next(struct check *c)
{
	struct node_retain_info ri;

	for (; c->shard < node_shards(c->depot->node); c->shard++) {
		node_retain_info(c->depot->node, c->shard, &ri);
		if (!ri.leader)
			continue;
		c->shards++;
		ask(c, (uint8_t[]){ MEDIA_ASK_ALL }, 1, on_use);
		return;
	}
	c->done(c);
}

void check_begin(struct check *c, struct depot *d)
{
	c->depot = d;
	shard_next(c);
}

void check_release(struct check *c)
{
	if (c->calling)
		service_cancel(node_client(c->depot->node), &c->call);
	if (c->storing)
		c->depot->store->ops->cancel(c->depot->store, &c->store);
	digest_free(c->hash);
	buf_release(&c->page);
	buf_release(&c->bad);
}

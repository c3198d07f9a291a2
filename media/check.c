/* Verifies media objects. For each shard that this node leads, it reads the usage totals, pages
 * through the rows and compares each final object and held copy with the store.
 * One request runs at a time. */
#include "consensus/retention/retention.h"
#include "media/check.h"
#include "media/service.h"

#include <string.h>

#define LIST_ENTRY_SIZE (MEDIA_ID + sizeof(struct media_row))

static void check_next_shard(struct media_check *c);
static void check_next_object(struct media_check *c);

static void query_shard(struct media_check *c, struct op_call op)
{
	c->query_pending = true;
	service_start(node_client(c->media->node), c->shard, op, c, &c->call);
}

/* ---- Objects ----------------------------------------------------------------------------- */

static void record_bad_object(struct media_check *c, const char *name)
{
	if (c->bad.len < CHECK_BAD_MAX * MEDIA_NAME_SIZE)
		buf_put(&c->bad, name, MEDIA_NAME_SIZE);
}

static const struct media_row *current_row(const struct media_check *c)
{
	return (const void *)(c->page.data + c->page_offset + MEDIA_ID);
}

static bool on_part(struct media_store_call *sc, const void *p, size_t n)
{
	struct media_check *c = sc->arg;

	digest_put(c->hash, p, n);
	return true;
}

static void on_object(struct media_store_call *sc, int status, const struct err *e)
{
	struct media_check *c = sc->arg;
	const struct media_row *row = current_row(c);
	uint8_t actual[DIGEST_LEN];
	bool intact = !status && sc->size == row->size &&
		      !memcmp(sc->digest, row->digest, SHA256_LEN);

	(void)e;
	c->store_pending = false;
	if (c->hash) {
		digest_end(c->hash, actual);
		c->hash = NULL;
		intact = intact && !memcmp(actual, row->digest, SHA256_LEN);
	}
	c->seen++;
	c->missing += status == ERR_NOT_FOUND;
	c->corrupt += !intact && status != ERR_NOT_FOUND;
	if (!intact)
		record_bad_object(c, sc->name);
	c->page_offset += LIST_ENTRY_SIZE;
	check_next_object(c);
}

static void read_object(struct media_check *c)
{
	struct media_store *s = c->media->store;

	memset(&c->store, 0, sizeof c->store);
	media_id_format(c->store.name, c->page.data + c->page_offset);
	c->store.part = on_part;
	c->store.done = on_object;
	c->store.arg = c;
	c->store.len = current_row(c)->size;
	c->store_pending = true;
	if (c->depth == CHECK_BYTES) {
		c->hash = digest_new(DIGEST_SHA256);
		s->ops->get(s, &c->store);
	} else {
		s->ops->head(s, &c->store);
	}
}

static void on_page(void *arg, const struct media_list_response *res)
{
	struct media_check *c = arg;

	c->query_pending = false;
	buf_clear(&c->page);
	c->page_offset = 0;
	if (res->status) {
		c->failed++;
	} else if (res->objects.len) {
		buf_put(&c->page, res->objects.data, res->objects.len);
		memcpy(c->last, c->page.data + c->page.len - LIST_ENTRY_SIZE, MEDIA_ID);
		check_next_object(c);
		return;
	}
	c->shard++;
	check_next_shard(c);
}

static void request_page(struct media_check *c)
{
	struct media_list_request req;

	memcpy(req.after, c->last, MEDIA_ID);
	query_shard(c, media_list(&req, on_page));
}

static void check_next_object(struct media_check *c)
{
	while (c->page_offset < c->page.len && current_row(c)->state != MEDIA_FINAL &&
	       current_row(c)->state != MEDIA_HELD)
		c->page_offset += LIST_ENTRY_SIZE;
	if (c->page_offset < c->page.len)
		read_object(c);
	else
		request_page(c);
}

/* ---- Shards ------------------------------------------------------------------------------ */

static void on_usage(void *arg, const struct media_get_usage_response *res)
{
	struct media_check *c = arg;

	c->query_pending = false;
	c->failed += res->status != ST_OK;
	c->bytes += res->bytes;
	c->objects += res->objects;
	c->held_bytes += res->held_bytes;
	c->held_objects += res->held_objects;
	if (c->depth == CHECK_COUNT || (!res->rows && !res->held_objects)) {
		c->shard++;
		check_next_shard(c);
		return;
	}
	memset(c->last, 0, sizeof c->last);
	request_page(c);
}

static void check_next_shard(struct media_check *c)
{
	struct node_retention_info ri;

	for (; c->shard < node_shard_count(c->media->node); c->shard++) {
		node_retention_info(c->media->node, c->shard, &ri);
		if (!ri.leader)
			continue;
		c->shards++;
		query_shard(c, media_get_usage(&(struct media_get_usage_request){ 0 }, on_usage));
		return;
	}
	c->done(c);
}

void media_check_start(struct media_check *c, struct media_service *media)
{
	c->media = media;
	check_next_shard(c);
}

void media_check_release(struct media_check *c)
{
	if (c->query_pending)
		service_cancel(node_client(c->media->node), &c->call);
	if (c->store_pending)
		c->media->store->ops->cancel(c->media->store, &c->store);
	digest_free(c->hash);
	buf_release(&c->page);
	buf_release(&c->bad);
}

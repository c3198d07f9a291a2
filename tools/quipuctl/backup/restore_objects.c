/* Copies objects from a backup to the bucket of a restored cluster. See restore_objects.h. */
#include "tools/quipuctl/backup/restore_objects.h"
#include "log/store/tier.h"

struct shard_restore {
	const struct restore_objects *restore;
	uint32_t shard;
	struct buf content;
	int status;
	struct err *e;
};

static int load_object(struct shard_restore *s, const struct tier_object *o)
{
	char path[BACKUP_PATH_MAX];
	bool intact;
	int rv;

	backup_object_name(s->shard, o, path);
	buf_clear(&s->content);
	rv = backup_get(s->restore->source, path, o->bytes, &s->content, s->e);
	intact = s->content.len == o->bytes;
	for (uint32_t i = 0; !rv && intact && i < o->n_blocks; i++)
		intact = !tier_verify_block(o, i,
					    bytes_of(s->content.data + (size_t)i * o->block_bytes,
						     tier_block_bytes(o, i)),
					    NULL);
	if (rv || intact)
		return rv;
	return err_set(s->e, ERR_CORRUPT, "%s/%s does not match the snapshot's rows",
		       backup_store_name(s->restore->source), path);
}

static int restore_object(struct shard_restore *s, const struct tier_object *o)
{
	struct bucket *bucket = s->restore->bucket;
	struct tier_object copy = *o;
	int rv;

	if (s->restore->verify_only)
		return load_object(s, o);
	if (!tier_get_block(bucket, o, o->n_blocks - 1, &s->content, s->e))
		return 0;
	rv = load_object(s, o);
	return rv ? rv :
		    tier_upload(bucket, &copy, o->block_bytes, tier_read_buffer, &s->content, s->e);
}

static bool visit_object(void *arg, const struct tier_object *o)
{
	struct shard_restore *s = arg;

	s->status = restore_object(s, o);
	return !s->status;
}

int restore_objects(const struct restore_objects *r, struct store *store, uint32_t shard,
		    struct err *e)
{
	struct shard_restore s = { .restore = r, .shard = shard, .e = e };
	int rv;

	if (store_tier_state(store).home && !r->bucket && !r->verify_only)
		return err_set(
			e, ERR_CONFIG,
			"the backup is from a cluster with tiered storage; set tier.location");
	store_set_tier_home(store, r->restore_id);
	rv = store_walk_objects(store, visit_object, &s, e);
	buf_release(&s.content);
	if (!rv && !s.status && store_tier_state(store).marker && r->bucket)
		rv = tier_put_marker(r->bucket, store_tier_marker(store), e);
	return rv || s.status ? err_wrap(e, "shard %u", shard) : 0;
}

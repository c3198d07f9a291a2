/* Keeps the list of obsolete segment files in memory and in T_STORE_PENDING_DELETE. The key of a
 * row is the base (u64) and generation (u32), big-endian, and its value is the size (u64). The
 * row "number" holds the number of the next segment (u64). */
#include "base/alloc.h"
#include "base/codec/big_endian.h"
#include "base/server/logf.h"
#include "log/store/pending_deletes.h"
#include "log/store/segments.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define KEY_LEN 12

struct pending_deletes {
	struct pending_delete *list;
	uint32_t n, cap;
	uint32_t n_failed; /* In the last checkpoint. */
	unsigned holds;	   /* Number of store_hold() holders. */
	bool corrupt;	   /* Set while loading. */
};

static const uint8_t *row_key(uint8_t key[KEY_LEN], uint64_t base, uint32_t gen)
{
	put_be64(key, base);
	put_be32(key + 8, gen);
	return key;
}

static void append(struct pending_deletes *d, uint64_t base, uint32_t gen, uint64_t bytes)
{
	ARRAY_MAKE_ROOM(d->list, d->n, d->cap, 8);
	d->list[d->n++] = (struct pending_delete){ base, bytes, gen };
}

void pending_delete_add(struct store *s, uint64_t base, uint32_t gen, uint64_t bytes)
{
	uint8_t key[KEY_LEN];

	put_u64(row_put(s, T_STORE_PENDING_DELETE, row_key(key, base, gen), KEY_LEN, 8), bytes);
	append(s->deletes, base, gen, bytes);
}

static void forget(struct store *s, uint64_t base, uint32_t gen)
{
	struct pending_deletes *d = s->deletes;
	uint8_t key[KEY_LEN];

	for (uint32_t i = 0; i < d->n; i++) {
		if (d->list[i].base != base || d->list[i].gen != gen)
			continue;
		s->stats.freed_bytes += d->list[i].bytes;
		d->list[i] = d->list[--d->n];
		break;
	}
	row_del(s, T_STORE_PENDING_DELETE, row_key(key, base, gen), KEY_LEN);
}

void pending_deletes_complete(struct store *s, const struct pending_delete *done, uint32_t n,
			      uint32_t n_failed)
{
	for (uint32_t i = 0; i < n; i++)
		forget(s, done[i].base, done[i].gen);
	s->deletes->n_failed = n_failed;
}

const struct pending_delete *pending_deletes_list(const struct store *s)
{
	return s->deletes->list;
}

bool pending_deletes_before(const struct store *s, uint64_t end)
{
	for (uint32_t i = 0; i < s->deletes->n; i++)
		if (s->deletes->list[i].base < end)
			return true;
	return false;
}

uint32_t store_pending_deletes(const struct store *s)
{
	return s->deletes->holds ? 0 : s->deletes->n;
}

uint32_t store_failed_deletes(const struct store *s)
{
	return s->deletes->n_failed;
}

void store_hold(struct store *s, bool on)
{
	AN(on || s->deletes->holds);
	s->deletes->holds += on ? 1 : -1u;
}

struct stray_search {
	struct store *store;
	/* An error ends the search. */
	int (*on_stray)(struct stray_search *x, const char *path, uint64_t base, uint32_t gen);
	char dir[48];
	unsigned n_deleted;
	int status;
	struct err *e;
};

static bool is_listed(struct store *s, uint64_t base, uint32_t gen)
{
	const struct segment *seg = segment_by_base(s, base);

	for (uint32_t i = 0; i < s->deletes->n; i++)
		if (s->deletes->list[i].base == base && s->deletes->list[i].gen == gen)
			return true;
	return seg && !seg->remote && seg->generation == gen;
}

static void visit_file(void *arg, const char *name, bool is_dir)
{
	struct stray_search *x = arg;
	char path[320];
	uint64_t base;
	uint32_t gen;

	if (is_dir || x->status || sscanf(name, "%16" SCNx64 ".%" SCNu32, &base, &gen) != 2 ||
	    is_listed(x->store, base, gen))
		return;
	snprintf(path, sizeof path, "%s/%s", x->dir, name);
	x->status = x->on_stray(x, path, base, gen);
}

static int search_strays(struct stray_search *x)
{
	struct disk *disk = x->store->disk;

	snprintf(x->dir, sizeof x->dir, "%s/seg", x->store->dir);
	return disk->ops->list(disk, x->dir, visit_file, x, x->e) ?: x->status;
}

/* A file that starts where no segment starts may be from a log that was reverted. */
static int delete_stray(struct stray_search *x, const char *path, uint64_t base, uint32_t)
{
	struct disk *disk = x->store->disk;

	if (!segment_by_base(x->store, base) && base >= x->store->trim)
		return 0;
	log_event(LOG_INFO, "stray_file_deleted", "path=%s", log_quote(path));
	x->n_deleted++;
	return disk->ops->unlink(disk, path, x->e);
}

int store_delete_strays(struct store *s, struct err *e)
{
	struct stray_search x = { .store = s, .on_stray = delete_stray, .e = e };
	int rv = search_strays(&x);

	return rv || !x.n_deleted ? rv : s->disk->ops->fsync_dir(s->disk, x.dir, e);
}

/* A running compaction writes its target before the state lists it. */
static int report_stray(struct stray_search *x, const char *path, uint64_t base, uint32_t gen)
{
	const struct segment *seg = segment_by_base(x->store, base);

	if (seg && !seg->remote && gen == seg->target_generation)
		return 0;
	return err_set(x->e, ERR_EXISTS, "%s is not part of the log", path);
}

int store_check_strays(struct store *s, struct err *e)
{
	return search_strays(
		&(struct stray_search){ .store = s, .on_stray = report_stray, .e = e });
}

static bool load_row(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	struct store *s = arg;

	if (len == 8 && klen == KEY_LEN)
		append(s->deletes, get_be64(key), get_be32((const uint8_t *)key + 8), get_u64(val));
	else if (len == 8 && klen == 6)
		s->next_number = get_u64(val);
	else
		s->deletes->corrupt = true;
	return !s->deletes->corrupt;
}

int pending_deletes_load(struct store *s, struct err *e)
{
	int rv = row_walk(s, T_STORE_PENDING_DELETE, load_row, s, e);

	if (!rv && s->deletes->corrupt)
		rv = err_set(e, ERR_CORRUPT, "shard %u: a retention state row is corrupt",
			     s->cfg.shard);
	return rv;
}

void pending_deletes_init(struct store *s)
{
	s->deletes = xcalloc(1, sizeof *s->deletes);
}

void pending_deletes_close(struct store *s)
{
	free(s->deletes->list);
	free(s->deletes);
}

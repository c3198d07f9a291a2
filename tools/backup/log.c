/* Reads and writes the log files of a cluster backup (log.h).
 *
 *   file   "QUIPUBL1" | struct backup_log_file | SHA-256 of the preceding bytes */
#include "tools/backup/log.h"
#include "base/codec/hex.h"
#include "base/minmax.h"
#include "base/rand.h"
#include "log/entry.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define TABLE "tools/backup/log.tbl"
#include "base/codec/schema_define.inc"

#define MAGIC "QUIPUBL1"
#define MAGIC_LEN 8
#define FILE_MAX (64u << 20) /* bytes */

bool backup_take_entry(struct bytes *entries, uint64_t *term, struct bytes *payload)
{
	struct cursor in = cursor_of(entries->data, entries->len);

	*term = cursor_varint_max(&in, U53_MAX);
	payload->data = cursor_lv(&in, ENTRY_PAYLOAD_MAX, &payload->len);
	if (in.bad || !*term || !payload->len)
		return false;
	*entries = bytes_of(in.p, cursor_left(&in));
	return true;
}

uint32_t backup_point_shards(const struct backup_point *point)
{
	struct backup_position position;
	uint32_t count = 0;

	for (struct bytes list = point->positions; backup_position_next(&list, &position);)
		count++;
	return count;
}

/* ---- Reading ----------------------------------------------------------------------------- */

int backup_log_decode(struct backup_log_item *item, struct err *e)
{
	const uint8_t *p = item->stored.data;
	size_t n = item->stored.len;

	if (n < MAGIC_LEN + SHA256_LEN || memcmp(p, MAGIC, MAGIC_LEN))
		return err_set(e, ERR_FORMAT, "it is not a log file");
	n -= SHA256_LEN;
	sha256(p, n, item->checksum);
	if (memcmp(item->checksum, p + n, SHA256_LEN))
		return err_set(e, ERR_CORRUPT, "its checksum is wrong");
	if (!backup_log_file_get(&item->file, p + MAGIC_LEN, n - MAGIC_LEN))
		return err_set(e, ERR_FORMAT, "its contents are malformed");
	return 0;
}

int backup_log_read(struct backup_store *s, const char *id, uint64_t number,
		    struct backup_log_item *out, struct err *e)
{
	char path[BACKUP_PATH_MAX];
	int rv;

	backup_log_name(id, number, path);
	out->number = number;
	buf_clear(&out->stored);
	rv = backup_get(s, path, FILE_MAX, &out->stored, e);
	if (!rv && backup_log_decode(out, e))
		rv = err_wrap(e, "%s/%s is corrupt", backup_store_name(s), path);
	return rv;
}

struct last_file_search {
	const char *id;
	uint64_t number;
};

static int on_listed_file(void *arg, const char *path, struct err *e)
{
	struct last_file_search *search = arg;

	(void)e;
	search->number = max_u64(search->number, backup_log_number(path, search->id));
	return 0;
}

/* The result is at least the catalog's last file, so that reading reports it if it is missing. */
static int find_last_file(struct backup_store *s, const json_t *catalog, uint64_t *number,
			  struct err *e)
{
	struct last_file_search search = { backup_log_range(catalog).id,
					   backup_log_range(catalog).last };
	int rv = backup_list(s, on_listed_file, &search, e);

	*number = search.number;
	return rv;
}

int backup_log_latest(struct backup_store *s, const json_t *catalog, struct backup_log_item *out,
		      struct err *e)
{
	struct backup_log_range range = backup_log_range(catalog);
	uint64_t number;
	int rv = find_last_file(s, catalog, &number, e);

	for (; !rv && number >= range.last; number--) {
		rv = backup_log_read(s, range.id, number, out, e);
		if (!rv && out->file.point.positions.len)
			return 0;
	}
	return rv ? rv : err_set(e, ERR_CORRUPT, "%s has no restore point", backup_store_name(s));
}

int backup_log_walk(struct backup_store *s, const json_t *catalog, uint64_t last, backup_log_cb *cb,
		    void *arg, struct err *e)
{
	struct backup_log_range range = backup_log_range(catalog);
	struct backup_log_item item = { 0 };
	int rv = 0;

	for (uint64_t number = range.first; !rv && number <= last; number++) {
		uint8_t previous[SHA256_LEN];

		memcpy(previous, item.checksum, SHA256_LEN);
		rv = backup_log_read(s, range.id, number, &item, e);
		if (!rv && number > range.first && memcmp(item.file.previous, previous, SHA256_LEN))
			rv = err_set(e, ERR_CORRUPT,
				     "log file %" PRIu64 " of %s does not follow the previous one",
				     number, backup_store_name(s));
		if (!rv)
			rv = cb(arg, &item, e);
	}
	buf_release(&item.stored);
	return rv;
}

struct file_census {
	json_t *unseen; /* a map whose keys are paths; it omits the log */
	struct backup_log_range log;
	uint64_t log_files; /* seen so far in that range */
};

static int count_file(void *arg, const char *path, struct err *e)
{
	struct file_census *census = arg;
	uint64_t number = backup_log_number(path, census->log.id);

	(void)e;
	census->log_files += number >= census->log.first && number <= census->log.last;
	json_object_del(census->unseen, path);
	return 0;
}

int backup_log_check_files(struct backup_store *s, const json_t *catalog, uint64_t last,
			   struct err *e)
{
	struct file_census census = { .unseen = json_pack("{s:n,s:n}", BACKUP_JSON, BACKUP_LOCK),
				      .log = backup_log_range(catalog) };
	const json_t *shard, *entry;
	size_t i, k;
	int rv;

	census.log.last = last;
	json_array_foreach(json_object_get(catalog, "shard"), i, shard)
		json_array_foreach(json_object_get(shard, "files"), k, entry)
			json_object_set_new(census.unseen, backup_entry_path(entry), json_null());
	rv = backup_list(s, count_file, &census, e);
	if (!rv && json_object_size(census.unseen))
		rv = err_set(e, ERR_NOT_FOUND, "%s/%s is missing", backup_store_name(s),
			     json_object_iter_key(json_object_iter(census.unseen)));
	if (!rv && census.log_files <= last - census.log.first)
		rv = err_set(e, ERR_NOT_FOUND, "a file in %s/log is missing", backup_store_name(s));
	json_decref(census.unseen);
	return rv;
}

/* ---- Writing ----------------------------------------------------------------------------- */

void backup_log_begin(struct backup_log_writer *w, struct backup_store *s)
{
	uint8_t id[BACKUP_LOG_ID / 2];

	*w = (struct backup_log_writer){ .store = s, .next = 1 };
	rand_fill(&rand_real, id, sizeof id);
	hex_encode(w->id, id, sizeof id);
}

int backup_log_resume(struct backup_log_writer *w, struct backup_store *s, const json_t *catalog,
		      const struct backup_log_item *latest, struct err *e)
{
	char path[BACKUP_PATH_MAX];
	uint64_t number;
	int rv = find_last_file(s, catalog, &number, e);

	*w = (struct backup_log_writer){ .store = s,
					 .next = latest->number + 1,
					 .bytes = latest->file.earlier_bytes + latest->stored.len };
	snprintf(w->id, sizeof w->id, "%s", backup_log_range(catalog).id);
	memcpy(w->previous, latest->checksum, SHA256_LEN);
	/* From the end, so that an interruption leaves no gap. */
	for (; !rv && number > latest->number; number--) {
		backup_log_name(w->id, number, path);
		rv = backup_remove(s, path, e);
	}
	return rv;
}

int backup_log_append(struct backup_log_writer *w, const struct backup_point *point, struct err *e)
{
	struct backup_log_file file = { .earlier_bytes = w->bytes,
					.runs = buf_bytes(&w->runs),
					.restrictions = buf_bytes(&w->restrictions) };
	char path[BACKUP_PATH_MAX], sha[BACKUP_SHA];
	uint8_t checksum[SHA256_LEN];
	struct buf stored = BUF_INIT;
	int rv;

	if (point)
		file.point = *point;
	memcpy(file.previous, w->previous, SHA256_LEN);
	buf_put(&stored, MAGIC, MAGIC_LEN);
	backup_log_file_put(&stored, &file);
	sha256(stored.data, stored.len, checksum);
	buf_put(&stored, checksum, SHA256_LEN);
	backup_log_name(w->id, w->next, path);
	rv = backup_put(w->store, path, &stored, sha, e);
	if (!rv) {
		w->next++;
		w->bytes += stored.len;
		memcpy(w->previous, checksum, SHA256_LEN);
		buf_clear(&w->runs);
		buf_clear(&w->restrictions);
	}
	buf_release(&stored);
	return rv;
}

void backup_log_release(struct backup_log_writer *w)
{
	buf_release(&w->runs);
	buf_release(&w->restrictions);
}

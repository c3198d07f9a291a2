/* Reads and writes the log files of a cluster backup (log.h).
 *
 *   file   "QUIPUBL1" | struct backup_log_file | SHA-256 of the preceding bytes */
#include "tools/backup/log.h"
#include "base/alloc.h"
#include "base/codec/hex.h"
#include "base/minmax.h"
#include "base/rand.h"
#include "log/entry.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define TABLE "tools/backup/log.tbl"
#include "base/codec/schema_define.inc"

#define MAGIC "QUIPUBL1"
#define MAGIC_LEN 8
#define FILE_MAX (64u << 20) /* bytes */
#define TAIL_FILES 8	     /* that a resume reads, while the nodes must keep their entries */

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

static int probe_file(struct backup_store *s, const char *id, uint64_t number, struct err *e)
{
	char path[BACKUP_PATH_MAX];

	backup_log_name(id, number, path);
	return backup_probe(s, path, e);
}

struct last_file_search {
	const char *id;
	uint64_t number;
	uint64_t deleted; /* the listed files from this number on do not exist */
};

static int on_listed_file(void *arg, const char *path, struct err *e)
{
	struct last_file_search *search = arg;
	uint64_t number = backup_log_number(path, search->id);

	(void)e;
	if (number < search->deleted)
		search->number = max_u64(search->number, number);
	return 0;
}

/* Reads on from the last listed file that exists, until a file is missing. The result is at least
 * the catalog's last file, so that reading reports it if it is missing. */
static int find_last_file(struct backup_store *s, const json_t *catalog, uint64_t *number,
			  struct err *e)
{
	struct backup_log_range log = backup_log_range(catalog);
	struct last_file_search search = { .id = log.id, .deleted = UINT64_MAX };
	int rv;

	do {
		search.number = log.last;
		rv = backup_list(s, on_listed_file, &search, e);
		if (rv)
			return rv;
		if (search.number > log.last)
			rv = probe_file(s, log.id, search.number, e);
		search.deleted = search.number;
	} while (rv == ERR_NOT_FOUND);
	while (!rv && !(rv = probe_file(s, log.id, search.number + 1, e)))
		search.number++;
	*number = search.number;
	return rv == ERR_NOT_FOUND ? 0 : rv;
}

int backup_log_latest(struct backup_store *s, const json_t *catalog, struct backup_log_item *out,
		      struct err *e)
{
	struct backup_log_range range = backup_log_range(catalog);
	uint64_t number = 0;
	int rv = find_last_file(s, catalog, &number, e);

	for (; !rv && number >= range.last; number--) {
		rv = backup_log_read(s, range.id, number, out, e);
		if (!rv && out->file.point.positions.len)
			return 0;
	}
	return rv ? rv : err_set(e, ERR_CORRUPT, "%s has no restore point", backup_store_name(s));
}

uint64_t backup_log_bytes(const json_t *catalog, const struct backup_log_item *latest)
{
	return latest->file.earlier_bytes + latest->stored.len -
	       backup_log_range(catalog).earlier_bytes;
}

static int walk_range(struct backup_store *s, struct backup_log_range range, backup_log_cb *cb,
		      void *arg, struct err *e)
{
	struct backup_log_item item = { 0 };
	int rv = 0;

	for (uint64_t number = range.first; !rv && number <= range.last; number++) {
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

int backup_log_walk(struct backup_store *s, const json_t *catalog, uint64_t last, backup_log_cb *cb,
		    void *arg, struct err *e)
{
	struct backup_log_range range = backup_log_range(catalog);

	range.last = last;
	return walk_range(s, range, cb, arg, e);
}

static int compare_with_mark(void *arg, const struct backup_log_item *item, struct err *e)
{
	const struct backup_log_mark *mark = arg;

	if (item->number == mark->number && memcmp(item->checksum, mark->checksum, SHA256_LEN))
		return err_set(e, ERR_CORRUPT, "log file %" PRIu64 " has changed", mark->number);
	return 0;
}

int backup_log_check_chain(struct backup_store *s, const json_t *catalog, uint64_t last,
			   struct backup_log_mark checked, struct err *e)
{
	struct backup_log_range range = backup_log_range(catalog);

	if (strcmp(checked.id, range.id))
		checked.number = 0;
	if (checked.number > last)
		return err_set(e, ERR_NOT_FOUND, "log file %" PRIu64 " of %s is missing",
			       checked.number, backup_store_name(s));
	range.first = max_u64(range.first, checked.number ? checked.number :
							    last - min_u64(last, TAIL_FILES - 1));
	range.last = last;
	return walk_range(s, range, compare_with_mark, &checked, e);
}

/* Returns ERR_CORRUPT if a file beyond the end of the log has a restore point, because a restore
 * would choose that point. */
static int check_has_no_point(struct backup_store *s, const char *id, uint64_t number,
			      struct err *e)
{
	struct backup_log_item item = { 0 };
	int rv = backup_log_read(s, id, number, &item, e);

	if (!rv && item.file.point.positions.len)
		rv = err_set(e, ERR_CORRUPT, "log file %" PRIu64 " of %s is beyond the log's end",
			     number, backup_store_name(s));
	buf_release(&item.stored);
	return rv;
}

struct file_census {
	json_t *unseen; /* a map whose keys are paths; it omits the log */
	struct backup_log_range log;
	bool *seen;	  /* by number of a log file, minus log.first */
	uint64_t highest; /* number of a log file */
};

static int count_file(void *arg, const char *path, struct err *e)
{
	struct file_census *census = arg;
	uint64_t number = backup_log_number(path, census->log.id);

	(void)e;
	if (number >= census->log.first && number <= census->log.last)
		census->seen[number - census->log.first] = true;
	census->highest = max_u64(census->highest, number);
	json_object_del(census->unseen, path);
	return 0;
}

/* Reads the files for which the listing differs from the expectation. */
static int confirm_census(struct backup_store *s, const struct file_census *census, struct err *e)
{
	const json_t *value;
	const char *path;
	int rv = 0;

	json_object_foreach(census->unseen, path, value)
		if (!rv)
			rv = backup_probe(s, path, e);
	for (uint64_t number = census->log.first; !rv && number <= census->log.last; number++)
		if (!census->seen[number - census->log.first])
			rv = probe_file(s, census->log.id, number, e);
	if (rv || census->highest <= census->log.last)
		return rv;
	rv = check_has_no_point(s, census->log.id, census->highest, e);
	return rv == ERR_NOT_FOUND ? 0 : rv;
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
	census.seen = xcalloc(last - census.log.first + 1, sizeof *census.seen);
	json_array_foreach(json_object_get(catalog, "shard"), i, shard)
		json_array_foreach(json_object_get(shard, "files"), k, entry)
			json_object_set_new(census.unseen, backup_entry_path(entry), json_null());
	rv = backup_list(s, count_file, &census, e);
	if (!rv)
		rv = confirm_census(s, &census, e);
	free(census.seen);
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
	uint64_t number = latest->number;
	int rv;

	*w = (struct backup_log_writer){ .store = s,
					 .next = latest->number + 1,
					 .bytes = latest->file.earlier_bytes + latest->stored.len };
	snprintf(w->id, sizeof w->id, "%s", backup_log_range(catalog).id);
	memcpy(w->previous, latest->checksum, SHA256_LEN);
	while (!(rv = check_has_no_point(s, w->id, number + 1, e)))
		number++;
	if (rv != ERR_NOT_FOUND)
		return rv;
	/* From the end, so that an interruption leaves no gap. */
	for (rv = 0; !rv && number > latest->number; number--) {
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
	int rv = probe_file(w->store, w->id, w->next, e);

	if (!rv)
		return err_set(e, ERR_CORRUPT, "cannot add log file %" PRIu64 " to %s: it exists",
			       w->next, backup_store_name(w->store));
	if (rv != ERR_NOT_FOUND)
		return rv;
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

struct backup_log_mark backup_log_written(const struct backup_log_writer *w)
{
	struct backup_log_mark mark = { .number = w->next - 1 };

	memcpy(mark.id, w->id, sizeof mark.id);
	memcpy(mark.checksum, w->previous, SHA256_LEN);
	return mark;
}

void backup_log_release(struct backup_log_writer *w)
{
	buf_release(&w->runs);
	buf_release(&w->restrictions);
}

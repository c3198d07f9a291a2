/* Lets quipu-audit read a backup directory in place (docs/reference/disk-format.md).
 *
 * Checksums of files, rows and frames are ignored. An attacker can recompute them, and where one
 * is wrong, the Merkle tree locates the change more precisely. For the same reason, records are
 * numbered by their position in the segment, and not by their frame's header. */
#include "base/alloc.h"
#include "base/codec/big_endian.h"
#include "base/codec/hex.h"
#include "base/minmax.h"
#include "base/os/file.h"
#include "log/segment/segment.h"
#include "log/store/row_format.h"
#include "log/store/tier.h"
#include "log/store/tree.h"
#include "media/s3/config.h"
#include "services/service.h"
#include "tools/backup/store.h"
#include "tools/quipu-audit/reader/offline.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define MANIFEST_BYTES_MAX (8u << 20)
#define ROWS_MAGIC "QUIPURS1"
#define ROW_HEADER 8
#define ROW_CHECKSUM 8
#define NUMBERED_KEY_LEN 9 /* a byte, then a big-endian u64 */
#define TREE_RUNS_MAX (1u << 24)

/* Rows of T_STORE_TREE with one level, one size and consecutive numbers. An intact backup has one
 * run per level, and one for each kept row among the pruned ones. */
struct tree_run {
	uint8_t level;
	uint64_t first, count, position, stride;
};

/* An object of tiered storage. */
struct object_file {
	uint32_t kind;
	uint64_t base, end;
	char path[BACKUP_PATH_MAX];
};

struct backup_shard {
	struct err error; /* If set, every query fails with it. */
	const json_t *entry;
	struct snap_manifest manifest;

	struct offline_file rows;
	uint64_t checkpoint_rows; /* Byte position, or 0 if absent. */
	struct tree_run *runs;	  /* In the order of the rows. */
	unsigned n_runs, runs_cap;
	struct object_file *objects; /* In the order of the rows. */
	unsigned n_objects, objects_cap;
	uint64_t pruned; /* Earlier leaf hashes are stored only for permanent records. */
	/* The byte positions of the first permanent record, or 0, and of the last one that was
	 * read. */
	uint64_t permanent_rows, permanent_position, permanent_offset;

	/* The last frame that was read. */
	struct offline_file segment;
	uint64_t segment_end, frame_position, frame_base;

	/* The last tile that was read. */
	struct offline_file tile;
	const struct object_file *tile_object;
};

struct backup {
	struct offline offline;
	json_t *catalog;
	struct backup_shard *shard;
	struct backup_shard *current; /* for get_tree_row() */
	struct buf value, stored, raw;
};

static char *file_path(const struct backup *b, const json_t *file)
{
	return xasprintf("%s/%s", b->offline.source.name, backup_entry_path(file));
}

/* Opens file number `file` of the shard's snapshot. */
static int open_file(const struct backup *b, const struct backup_shard *s, uint32_t file,
		     struct offline_file *f, struct err *e)
{
	const json_t *entry = backup_file(s->entry, file);
	char *path;
	int rv;

	if (!entry)
		return err_set(e, ERR_NOT_FOUND, BACKUP_JSON " does not list file %u", file);
	path = file_path(b, entry);
	rv = offline_file_open(f, path, e);
	free(path);
	return rv;
}

static int compare_with_object(const void *key, const void *item)
{
	const struct object_file *wanted = key, *o = item;

	if (wanted->kind != o->kind)
		return wanted->kind < o->kind ? -1 : 1;
	return wanted->base < o->base ? -1 : wanted->base >= o->end;
}

/* Returns the object that has a record or its leaf hash, or NULL. */
static const struct object_file *find_object(const struct backup_shard *s, enum tier_kind kind,
					     uint64_t offset)
{
	struct object_file wanted = { .kind = kind, .base = offset };

	return s->n_objects ? bsearch(&wanted, s->objects, s->n_objects, sizeof wanted,
				      compare_with_object) :
			      NULL;
}

static int open_object(const struct backup *b, const struct object_file *o, struct offline_file *f,
		       struct err *e)
{
	char *path = xasprintf("%s/%s", b->offline.source.name, o->path);
	int rv = offline_file_open(f, path, e);

	free(path);
	return rv;
}

/* ---- Rows -------------------------------------------------------------------------------- */

struct row {
	uint8_t table, key[ROW_KEY_MAX];
	uint32_t key_len, value_len;
	uint64_t value, next; /* byte positions */
};

static int read_row(const struct offline_file *f, uint64_t position, struct row *row, struct err *e)
{
	uint8_t bytes[ROW_HEADER + 1 + ROW_KEY_MAX] = { 0 };
	int rv = offline_file_read(f, position, bytes, min_u64(sizeof bytes, f->size - position),
				   e);
	uint32_t key_len = get_u32(bytes), value_len = get_u32(bytes + 4);

	if (rv)
		return rv;
	row->value = position + ROW_HEADER + key_len;
	row->next = row->value + value_len;
	if (!key_len || key_len > 1 + ROW_KEY_MAX || value_len < ROW_CHECKSUM ||
	    row->next > f->size)
		return err_set(e, ERR_CORRUPT, "the row at byte %" PRIu64 " of %s is malformed",
			       position, f->path);
	row->table = bytes[ROW_HEADER];
	row->key_len = key_len - 1;
	row->value_len = value_len - ROW_CHECKSUM;
	memcpy(row->key, bytes + ROW_HEADER + 1, row->key_len);
	return 0;
}

static bool has_key(const struct row *row, const void *key, size_t n)
{
	return row->key_len == n && !memcmp(row->key, key, n);
}

/* Reads the value into b->value. No row that an audit needs is much longer than a note. */
static int read_value(struct backup *b, const struct offline_file *f, const struct row *row,
		      struct err *e)
{
	buf_clear(&b->value);
	if (row->value_len > 2 * NOTE_MAX)
		return err_set(e, ERR_CORRUPT, "the value at byte %" PRIu64 " of %s is too long",
			       row->value, f->path);
	return offline_file_read(f, row->value, buf_extend(&b->value, row->value_len),
				 row->value_len, e);
}

static void add_tree_row(struct backup_shard *s, uint64_t position, const struct row *row)
{
	struct tree_run run = { row->key[0], get_be64(row->key + 1), 1, position,
				row->next - position };
	struct tree_run *last = s->n_runs ? &s->runs[s->n_runs - 1] : NULL;

	if (s->n_runs && last->level == run.level && last->first + last->count == run.first &&
	    last->stride == run.stride && last->position + last->count * last->stride == position) {
		last->count++;
	} else if (s->n_runs < TREE_RUNS_MAX && run.level < 64) {
		ARRAY_MAKE_ROOM(s->runs, s->n_runs, s->runs_cap, 16);
		s->runs[s->n_runs++] = run;
	}
}

/* The records or hashes of a malformed object are reported as missing when they are read. */
static void add_object_row(struct backup *b, struct backup_shard *s, const struct row *row)
{
	struct tier_object o;

	if (s->n_objects == TREE_RUNS_MAX || read_value(b, &s->rows, row, NULL) ||
	    !tier_object_decode(&o, buf_bytes(&b->value)))
		return;
	ARRAY_MAKE_ROOM(s->objects, s->n_objects, s->objects_cap, 16);
	s->objects[s->n_objects] =
		(struct object_file){ .kind = o.kind, .base = o.base, .end = o.end };
	backup_object_name((uint32_t)(s - b->shard), &o, s->objects[s->n_objects++].path);
}

/* Finds the rows that queries need, and the first readable offset. */
static int scan_rows(struct backup *b, struct backup_shard *s, uint64_t *start, struct err *e)
{
	uint64_t position = strlen(ROWS_MAGIC);
	struct row row;

	for (; position < s->rows.size && !s->checkpoint_rows; position = row.next) {
		int rv = read_row(&s->rows, position, &row, e);
		uint64_t *offset = NULL;

		if (rv)
			return rv;
		if (row.table == T_STORE_TREE && row.key_len == NUMBERED_KEY_LEN)
			add_tree_row(s, position, &row);
		else if (row.table == T_STORE_TIER && row.key_len == TIER_KEY_LEN)
			add_object_row(b, s, &row);
		else if (row.table == T_CHECKPOINT)
			s->checkpoint_rows = position;
		else if (row.table == T_PERMANENT_RECORD && !s->permanent_rows)
			s->permanent_rows = position;
		if (row.table == T_STORE_TREE && has_key(&row, "pruned", 6))
			offset = &s->pruned;
		else if (row.table == T_STORE_LOG_START && has_key(&row, "trim", 4))
			offset = start;
		if (offset) {
			rv = read_value(b, &s->rows, &row, e);
			if (rv)
				return rv;
			if (b->value.len >= 8)
				*offset = max_u64(*offset, get_u64(b->value.data));
		}
	}
	return 0;
}

static int compare_with_run(const void *key, const void *item)
{
	const struct tree_run *run = item;
	uint64_t number = get_be64((const uint8_t *)key + 1);
	uint8_t level = *(const uint8_t *)key;

	if (level != run->level)
		return level - run->level;
	return number < run->first ? -1 : number - run->first >= run->count;
}

static bool read_tile_row(struct backup *b, struct backup_shard *s, uint64_t offset)
{
	const struct object_file *o = find_object(s, TIER_TILE, offset);
	uint8_t leaves[TREE_ROW_HASHES * SHA256_LEN];

	if (!o)
		return false;
	if (o != s->tile_object) {
		offline_file_close(&s->tile);
		s->tile_object = open_object(b, o, &s->tile, NULL) ? NULL : o;
	}
	if (!s->tile_object || offline_file_read(&s->tile, (offset - o->base) * SHA256_LEN, leaves,
						 sizeof leaves, NULL))
		return false;
	tree_row_of_leaves(&b->value, leaves);
	return true;
}

static const void *get_tree_row(void *arg, const void *key, unsigned klen, uint32_t *len)
{
	struct backup *b = arg;
	struct backup_shard *s = b->current;
	const struct tree_run *run =
		s->n_runs ? bsearch(key, s->runs, s->n_runs, sizeof *run, compare_with_run) : NULL;
	uint64_t position = run ? run->position +
					    (get_be64((const uint8_t *)key + 1) - run->first) *
						    run->stride :
				  0;
	struct row row;
	bool found;

	if (position)
		found = !read_row(&s->rows, position, &row, NULL) && has_key(&row, key, klen) &&
			!read_value(b, &s->rows, &row, NULL);
	else
		found = !*(const uint8_t *)key &&
			read_tile_row(b, s, get_be64((const uint8_t *)key + 1) * TREE_ROW_HASHES);
	*len = (uint32_t)b->value.len;
	return found ? b->value.data : NULL;
}

static bool backup_read_hash(struct offline *o, uint32_t shard, unsigned level, uint64_t i,
			     tlog_hash out)
{
	struct backup *b = (struct backup *)o;
	struct tree_reader tree = { .get = get_tree_row, .arg = b };

	b->current = &b->shard[shard];
	tree_read(&tree, level, i, out);
	return !tree.missing;
}

static int backup_read_permanent(struct offline *o, uint32_t shard, uint64_t from, uint64_t size,
				 struct buf *page, struct err *e)
{
	struct backup *b = (struct backup *)o;
	struct backup_shard *s = &b->shard[shard];
	struct tree_reader tree = { .get = get_tree_row, .arg = b };
	uint64_t position = s->permanent_position && s->permanent_offset < from ?
				    s->permanent_position :
				    s->permanent_rows;
	struct row row;

	for (; position && position < s->rows.size; position = row.next) {
		struct buf record = BUF_INIT;
		int rv = read_row(&s->rows, position, &row, e);

		if (rv || row.table != T_PERMANENT_RECORD || row.key_len != 8 ||
		    get_be64(row.key) >= size)
			return rv;
		if (get_be64(row.key) < from)
			continue;
		if (read_value(b, &s->rows, &row, e))
			return e->code;
		s->permanent_position = position;
		s->permanent_offset = get_be64(row.key);
		b->current = s;
		buf_put(&record, b->value.data, b->value.len); /* The proof overwrites the value. */
		audit_page_put_record(page, s->permanent_offset, buf_bytes(&record), size, &tree);
		buf_release(&record);
		break;
	}
	return 0;
}

/* Reads a row of T_CHECKPOINT into b->value, which is empty if the row does not exist. */
static int get_checkpoint_row(struct backup *b, const struct backup_shard *s, const void *key,
			      size_t klen, struct err *e)
{
	uint64_t position;
	struct row row;

	buf_clear(&b->value);
	for (position = s->checkpoint_rows; position && position < s->rows.size;
	     position = row.next) {
		int rv = read_row(&s->rows, position, &row, e);

		if (rv || row.table != T_CHECKPOINT)
			return rv;
		if (has_key(&row, key, klen))
			return read_value(b, &s->rows, &row, e);
	}
	return 0;
}

static int get_signers_row(struct backup *b, const struct backup_shard *s, uint64_t version,
			   struct err *e)
{
	uint8_t key[NUMBERED_KEY_LEN] = { 's' };
	int rv;

	put_be64(key + 1, version);
	rv = get_checkpoint_row(b, s, key, sizeof key, e);
	if (!rv && !b->value.len)
		rv = err_set(e, ERR_CORRUPT, "%s lacks signer set %" PRIu64, s->rows.path, version);
	return rv;
}

static int backup_read_note(struct offline *o, uint32_t shard, uint64_t version, struct buf *out,
			    struct err *e)
{
	static const char *const notes[] = { "checkpoint", "witnessed" };
	struct backup *b = (struct backup *)o;
	const struct backup_shard *s = &b->shard[shard];
	int rv;

	if (version) {
		rv = get_signers_row(b, s, version, e);
		buf_put(out, b->value.data, b->value.len);
		return rv;
	}
	rv = get_checkpoint_row(b, s, "head", 4, e);
	if (!rv && b->value.len < 8)
		rv = err_set(e, ERR_NOT_FOUND, "the shard had not been signed before the backup");
	if (!rv)
		rv = get_signers_row(b, s, get_u64(b->value.data), e);
	buf_lv(out, b->value.data, b->value.len);
	for (unsigned i = 0; !rv && i < sizeof notes / sizeof *notes; i++) {
		rv = get_checkpoint_row(b, s, notes[i], strlen(notes[i]), e);
		buf_lv(out, b->value.data, b->value.len);
	}
	return rv;
}

/* ---- Records ----------------------------------------------------------------------------- */

/* Opens the segment that holds `offset`, and selects a frame at or before that offset. */
static int seek_segment(struct backup *b, struct backup_shard *s, uint64_t offset, struct err *e)
{
	const struct snap_manifest *m = &s->manifest;
	const struct object_file *object;

	if (s->segment.path && offset >= s->frame_base && offset < s->segment_end)
		return 0;
	offline_file_close(&s->segment);
	s->frame_position = SEGMENT_HEADER;
	for (uint32_t i = 0; i < m->n_segments; i++) {
		if (offset < m->segments[i].base || offset >= m->segments[i].end)
			continue;
		s->frame_base = m->segments[i].base;
		s->segment_end = m->segments[i].end;
		return open_file(b, s, 1 + 2 * i, &s->segment, e);
	}
	if ((object = find_object(s, TIER_SEGMENT, offset))) {
		s->frame_base = object->base;
		s->segment_end = object->end;
		return open_object(b, object, &s->segment, e);
	}
	return err_set(e, ERR_NOT_FOUND, "no segment of the backup contains the record");
}

static int bad_frame(const struct backup_shard *s, struct err *e)
{
	return err_set(e, ERR_CORRUPT, "the frame at byte %" PRIu64 " of %s is malformed",
		       s->frame_position, s->segment.path);
}

static int read_frame_header(struct backup_shard *s, struct frame *f, struct err *e)
{
	uint8_t header[FRAME_HEADER];
	int rv = offline_file_read(&s->segment, s->frame_position, header, sizeof header, e);

	if (rv == ERR_UNAVAILABLE)
		return rv;
	if (!rv) {
		put_u32(header + 4, (uint32_t)xxh3(header + 8, FRAME_HEADER - 8));
		rv = frame_decode_header(f, header, sizeof header);
	}
	if (rv == ERR_CHECKSUM)
		return bad_frame(s, e);
	return rv ? err_set(e, ERR_NOT_FOUND, "%s ends before the record", s->segment.path) : 0;
}

/* Appends the records of the current frame that belong to the run. */
static int read_frame(struct backup *b, struct backup_shard *s, struct frame *f,
		      struct record_run *run, struct err *e)
{
	struct frame_iter it;
	struct record r;
	uint8_t *p;
	int rv;

	buf_clear(&b->stored);
	p = buf_extend(&b->stored, f->length);
	rv = offline_file_read(&s->segment, s->frame_position, p, f->length, e);
	if (rv)
		return rv;
	f->body_checksum = xxh3(p + FRAME_HEADER, f->stored_len);
	if (frame_unpack(f, p, &b->raw))
		return bad_frame(s, e);
	frame_iter_init(&it, f, &b->raw);
	while (it.i < f->count && !record_run_full(run)) {
		if (frame_next(&it, &r) != 1)
			return bad_frame(s, e);
		if (s->frame_base + it.i <= run->first + run->count)
			continue;
		record_encode(&run->bytes, &r);
		run->count++;
	}
	return 0;
}

static int backup_read_records(struct offline *o, uint32_t shard, struct record_run *run,
			       struct err *e)
{
	struct backup *b = (struct backup *)o;
	struct backup_shard *s = &b->shard[shard];
	struct frame f;

	for (;;) {
		int rv = seek_segment(b, s, run->first + run->count, e);

		if (!rv)
			rv = read_frame_header(s, &f, e);
		if (!rv && s->frame_base + f.count > run->first + run->count)
			rv = read_frame(b, s, &f, run, e);
		if (rv || record_run_full(run))
			return rv;
		s->frame_position += f.length;
		s->frame_base += f.count;
	}
}

/* ---- Opening ----------------------------------------------------------------------------- */

static int open_shard(struct backup *b, struct backup_shard *s, struct source_bounds *bounds,
		      struct err *e)
{
	char *path = file_path(b, json_array_get(json_object_get(s->entry, "files"), 0));
	struct buf bytes = BUF_INIT;
	int rv = file_read_all(path, MANIFEST_BYTES_MAX, &bytes, e);

	if (!rv && snap_decode(&s->manifest, bytes.data, bytes.len, e)) {
		s->manifest = (struct snap_manifest){ 0 };
		err_wrap(e, "%s", path);
		rv = e->code = e->code == ERR_VERSION ? ERR_UNAVAILABLE : ERR_CORRUPT;
	}
	buf_release(&bytes);
	free(path);
	bounds->end = min_u64(s->manifest.leaves, TLOG_SIZE_MAX);
	if (!rv)
		rv = open_file(b, s, 0, &s->rows, e);
	return rv ? rv : scan_rows(b, s, &bounds->start, e);
}

static int backup_query(struct source *source, uint32_t shard, const struct audit_request *request,
			struct buf *out, struct err *e)
{
	const struct backup_shard *s = &((struct backup *)source)->shard[shard];

	if (s->error.code)
		return err_set(e, s->error.code, "%s", s->error.msg);
	if (request->op == AUDIT_Q_HASHES && !request->level && request->from < s->pruned)
		return err_set(e, ERR_TRUNCATED, "%s lacks the required hashes", source->name);
	return offline_query(source, shard, request, out, e);
}

static int backup_read_signed_cut(struct source *source, struct buf *out, struct err *e)
{
	const json_t *cut = json_object_get(((struct backup *)source)->catalog, "signed_cut");

	(void)e;
	buf_put(out, json_string_value(cut), json_string_length(cut));
	return 0;
}

static void backup_close(struct source *source)
{
	struct backup *b = (struct backup *)source;

	for (uint32_t i = 0; i < source->shards; i++) {
		snap_release(&b->shard[i].manifest);
		free(b->shard[i].runs);
		free(b->shard[i].objects);
		offline_file_close(&b->shard[i].tile);
		offline_file_close(&b->shard[i].rows);
		offline_file_close(&b->shard[i].segment);
	}
	free(b->shard);
	json_decref(b->catalog);
	buf_release(&b->value);
	buf_release(&b->stored);
	buf_release(&b->raw);
}

/* Random access needs plain files, so other backups must be downloaded first. */
static int load_catalog(const char *dir, json_t **catalog, struct err *e)
{
	struct backup_store *store = NULL;
	int rv = s3_is_url(dir) ?
			 ERR_PERM :
			 backup_store_open(&store, &(struct backup_options){ .location = dir }, e);

	if (!rv)
		rv = backup_load(store, catalog, e);
	backup_store_close(store);
	if (rv == ERR_PERM && (s3_is_url(dir) || !e->sys))
		return err_set(e, rv,
			       "cannot read %s in place: the backup is %s; copy it to a directory "
			       "with \"quipuctl backup download\"",
			       dir, s3_is_url(dir) ? "in a bucket" : "encrypted");
	return rv;
}

int source_open_backup(struct source **out, const char *dir, struct err *e)
{
	static const struct source_ops ops = { .query = backup_query,
					       .read_signed_cut = backup_read_signed_cut,
					       .close = backup_close };
	struct source source = { .ops = &ops, .name = dir };
	const json_t *entry;
	const char *cluster;
	struct backup *b;
	json_t *catalog;
	size_t i;

	if (load_catalog(dir, &catalog, e))
		return e->code = e->code == ERR_FORMAT ? ERR_CORRUPT : ERR_UNAVAILABLE;
	cluster = json_string_value(json_object_get(catalog, "cluster_id"));
	if (!cluster || !hex_decode(source.cluster, sizeof source.cluster, cluster)) {
		json_decref(catalog);
		return err_set(e, ERR_CORRUPT, "%s/" BACKUP_JSON " has no valid cluster ID", dir);
	}
	source.shards = (uint32_t)json_array_size(json_object_get(catalog, "shard"));
	source.bounds = xcalloc(source.shards, sizeof *source.bounds);
	b = xcalloc(1, sizeof *b);
	b->offline = (struct offline){ source, backup_read_note, backup_read_hash,
				       backup_read_records, backup_read_permanent };
	b->catalog = catalog;
	b->shard = xcalloc(source.shards, sizeof *b->shard);
	json_array_foreach(json_object_get(catalog, "shard"), i, entry) {
		json_int_t shard = json_integer_value(json_object_get(entry, "shard"));

		b->shard[shard].entry = entry;
		source.bounds[shard].present = true;
		open_shard(b, &b->shard[shard], &source.bounds[shard], &b->shard[shard].error);
	}
	*out = &b->offline.source;
	return 0;
}

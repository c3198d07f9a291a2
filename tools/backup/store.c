/* Adds hashing, encryption and the update protocol (store.h) to the storage of a cluster backup
 * (backend.h). Files are streamed in blocks; only the catalog and the manifests are held in
 * memory. */
#include "base/alloc.h"
#include "base/codec/hex.h"
#include "base/crypto/hash.h"
#include "base/crypto/secret.h"
#include "base/minmax.h"
#include "media/s3/config.h"
#include "tools/backup/backend.h"
#include "tools/backup/cipher.h"
#include "tools/backup/store.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define BLOCK (8u << 20) /* bytes per read; each read from a bucket is one request */
#define MANIFEST_MAX (8u << 20)
#define LISTED_FILES_MAX 4000000 /* more than two catalogs of the maximum size can list */

struct backup_store {
	struct backup_options options;
	struct backup_backend *backend;
	struct backup_key key; /* valid if options.key_file is set */

	json_t *previous; /* the catalog that an update replaces, or NULL */

	/* During an update. The JSON objects are maps whose keys are paths. */
	json_t *present; /* the snapshot and log files that pruning considers */
	json_t *listed;	 /* the entries of the current catalog; NULL if there is none */
};

int backup_store_open(struct backup_store **out, const struct backup_options *options,
		      struct err *e)
{
	struct backup_store *s = xcalloc(1, sizeof *s);
	uint8_t secret[32];
	int rv = 0;

	s->options = *options;
	if (options->key_file) {
		if (secret_load_key(options->key_file, secret, false, NULL, e))
			rv = err_wrap(e, "cannot load the encryption key");
		else
			backup_key_derive(&s->key, secret);
		explicit_bzero(secret, sizeof secret);
	}
	if (!rv && s3_is_url(options->location))
		rv = backup_backend_s3(&s->backend, options->location, e);
	else if (!rv && !*options->location)
		rv = err_set(e, ERR_INVALID, "cannot open the backup: its location is empty");
	else if (!rv)
		s->backend = backup_backend_dir(options->location);
	if (rv) {
		backup_store_close(s);
		return rv;
	}
	s->backend->heartbeat = options->heartbeat;
	s->backend->heartbeat_arg = options->heartbeat_arg;
	*out = s;
	return 0;
}

int backup_store_share(struct backup_store **out, const struct backup_store *s, struct err *e)
{
	struct backup_options options = s->options;
	int rv;

	options.progress = NULL;
	rv = backup_store_open(out, &options, e);
	if (!rv)
		memcpy((*out)->backend->token, s->backend->token, BACKUP_TOKEN_LEN);
	return rv;
}

void backup_store_close(struct backup_store *s)
{
	if (!s)
		return;
	if (s->backend)
		s->backend->ops->close(s->backend);
	json_decref(s->previous);
	json_decref(s->present);
	json_decref(s->listed);
	explicit_bzero(&s->key, sizeof s->key);
	free(s);
}

const char *backup_store_name(const struct backup_store *s)
{
	return s->backend->name;
}

static uint64_t stored_size(const struct backup_store *s, uint64_t bytes)
{
	return s->options.key_file ? backup_encrypted_size(bytes) : bytes;
}

static void report_progress(const struct backup_store *s, uint64_t bytes, bool throttle)
{
	if (s->options.progress)
		progress_add(s->options.progress, bytes, throttle);
	if (s->options.heartbeat)
		s->options.heartbeat(s->options.heartbeat_arg);
}

static void finish_hash(struct digest **hash, char sha[BACKUP_SHA])
{
	uint8_t sum[DIGEST_LEN];

	digest_end(*hash, sum);
	*hash = NULL;
	hex_encode(sha, sum, SHA256_LEN);
}

/* ---- Reading ----------------------------------------------------------------------------- */

struct file_reader {
	struct backup_store *store;
	const char *path;
	uint64_t expected_bytes;  /* of plaintext, or 0 if unknown */
	const char *expected_sha; /* or NULL if unknown */
	uint64_t offset;	  /* in the stored file */
	struct buf ciphertext;
	struct backup_cipher cipher;
	struct digest *hash;
	bool done; /* the whole file has been read, and `sha` is set */
	char sha[BACKUP_SHA];
};

static struct file_reader reader_of(struct backup_store *s, const char *path, uint64_t bytes,
				    const char *sha)
{
	return (struct file_reader){ .store = s,
				     .path = path,
				     .expected_bytes = bytes,
				     .expected_sha = sha,
				     .cipher = { .key = &s->key, .path = path },
				     .hash = digest_new(DIGEST_SHA256) };
}

static struct file_reader reader_of_entry(struct backup_store *s, const json_t *entry)
{
	return reader_of(s, backup_entry_path(entry), backup_entry_bytes(entry),
			 backup_entry_sha(entry));
}

static void reader_release(struct file_reader *r)
{
	buf_release(&r->ciphertext);
	backup_cipher_release(&r->cipher);
	digest_free(r->hash);
}

/* Appends the next block of plaintext. The call that reads the last block checks the hash. */
static int read_block(struct file_reader *r, struct buf *out, struct err *e)
{
	struct backup_backend *b = r->store->backend;
	struct buf *stored = r->store->options.key_file ? &r->ciphertext : out;
	uint64_t size, expected = stored_size(r->store, r->expected_bytes);
	size_t start = out->len, before = stored->len;
	int rv = b->ops->read(b, r->path, r->offset, BLOCK, stored, &size, e);

	if (rv)
		return rv;
	if (r->expected_bytes && size != expected)
		return err_set(e, ERR_CORRUPT,
			       "%s/%s %s: it has %" PRIu64 " bytes, expected %" PRIu64, b->name,
			       r->path, size < expected ? "is truncated" : "is too long", size,
			       expected);
	r->offset += stored->len - before;
	r->done = r->offset >= size;
	if (!r->done && stored->len == before)
		return err_set(e, ERR_CORRUPT, "%s/%s is truncated", b->name, r->path);
	if (stored != out && backup_decrypt(&r->cipher, stored->data, stored->len, r->done, out, e))
		return err_wrap(e, "cannot decrypt %s/%s", b->name, r->path);
	buf_clear(&r->ciphertext);
	if (out->len > start)
		digest_put(r->hash, out->data + start, out->len - start);
	if (!r->done)
		return 0;
	finish_hash(&r->hash, r->sha);
	if (r->expected_sha && strcmp(r->sha, r->expected_sha))
		return err_set(e, ERR_CORRUPT,
			       "%s/%s is corrupt: its checksum does not match " BACKUP_JSON,
			       b->name, r->path);
	return 0;
}

/* Reads the file into `out`, and releases the reader. */
static int read_whole(struct file_reader *r, size_t max, struct buf *out, struct err *e)
{
	int rv = 0;

	while (!rv && !r->done) {
		rv = read_block(r, out, e);
		if (!rv && out->len > max)
			rv = err_set(e, ERR_FORMAT, "cannot read %s/%s: it is larger than %zu MiB",
				     r->store->backend->name, r->path, max >> 20);
	}
	reader_release(r);
	return rv;
}

/* The last block is returned only after the whole file has been checked, although the final chunk
 * of an encrypted file may be empty and follow in a block of its own. */
static int read_from_store(void *arg, uint64_t offset, struct buf *out, struct err *e)
{
	struct file_reader *r = arg;
	int rv;

	do
		rv = read_block(r, out, e);
	while (!rv && !r->done && (!out->len || offset + out->len == r->expected_bytes));
	return rv;
}

static int read_with_progress(void *arg, uint64_t offset, struct buf *out, struct err *e)
{
	struct file_reader *r = arg;
	int rv = read_from_store(r, offset, out, e);

	report_progress(r->store, out->len, false);
	return rv;
}

/* Reads the file only to check it, and releases the reader. */
static int check_file(struct file_reader *r, struct backup_check *check, struct err *e)
{
	int rv = backup_check_file(check, r->expected_bytes, read_with_progress, r, e);

	reader_release(r);
	return rv;
}

int backup_get(struct backup_store *s, const char *path, size_t max, struct buf *out, struct err *e)
{
	struct file_reader r = reader_of(s, path, 0, NULL);

	return read_whole(&r, max, out, e);
}

int backup_probe(struct backup_store *s, const char *path, struct err *e)
{
	struct buf first_byte = BUF_INIT;
	uint64_t size;
	int rv = s->backend->ops->read(s->backend, path, 0, 1, &first_byte, &size, e);

	buf_release(&first_byte);
	return rv;
}

int backup_list(struct backup_store *s, backup_list_cb *cb, void *arg, struct err *e)
{
	return s->backend->ops->list(s->backend, cb, arg, e);
}

int backup_load(struct backup_store *s, json_t **out, struct err *e)
{
	struct buf text = BUF_INIT;
	int rv = backup_get(s, BACKUP_JSON, BACKUP_JSON_MAX, &text, e);

	*out = NULL;
	if (!rv && backup_parse(text.data, text.len, out, e))
		rv = e->code == ERR_PERM ?
			     err_set(e, ERR_PERM,
				     "%s is encrypted: give its key with --encryption-key",
				     s->backend->name) :
			     err_wrap(e, "%s/" BACKUP_JSON, s->backend->name);
	if (!rv && !backup_checksum_matches(*out)) {
		rv = err_set(e, ERR_FORMAT,
			     "%s/" BACKUP_JSON " is corrupt: its checksum is wrong or missing",
			     s->backend->name);
		json_decref(*out);
		*out = NULL;
	}
	buf_release(&text);
	return rv;
}

static int check_manifest(const json_t *shard, const struct snap_manifest *m, struct err *e)
{
	json_int_t id = json_integer_value(json_object_get(shard, "shard"));
	char path[BACKUP_PATH_MAX];

	if (m->shard != id)
		return err_set(e, ERR_CORRUPT,
			       "the manifest of shard %" JSON_INTEGER_FORMAT
			       " belongs to another shard",
			       id);
	for (uint32_t i = 0; i < snap_files(m); i++) {
		if (backup_entry_bytes(backup_file(shard, i)) == snap_file_bytes(m, i))
			continue;
		backup_name(m, i, path);
		return err_set(e, ERR_CORRUPT,
			       BACKUP_JSON " does not list %s with the expected size", path);
	}
	return 0;
}

int backup_manifest(struct backup_store *s, const json_t *shard, struct snap_manifest *m,
		    struct err *e)
{
	struct file_reader r = reader_of_entry(s,
					       json_array_get(json_object_get(shard, "files"), 0));
	struct buf bytes = BUF_INIT;
	int rv = read_whole(&r, MANIFEST_MAX, &bytes, e);

	if (!rv && snap_decode(m, bytes.data, bytes.len, e))
		rv = err_wrap(e, "%s/%s", s->backend->name, r.path);
	else if (!rv && (rv = check_manifest(shard, m, e)))
		snap_release(m);
	buf_release(&bytes);
	return rv;
}

/* ---- Writing ----------------------------------------------------------------------------- */

struct file_writer {
	struct backup_store *store;
	uint64_t bytes;
	backup_source_cb *source;
	void *arg;
	struct buf ciphertext;
	struct backup_cipher cipher;
	struct digest *hash;
};

/* Reads the next block from the source, and also appends it to the uncommitted file. */
static int copy_block(void *arg, uint64_t offset, struct buf *block, struct err *e)
{
	struct file_writer *w = arg;
	struct backup_store *s = w->store;
	const struct buf *stored = s->options.key_file ? &w->ciphertext : block;
	int rv = w->source(w->arg, offset, block, e);

	if (rv)
		return rv;
	if (!block->len || block->len > w->bytes - offset)
		return err_set(e, ERR_CORRUPT,
			       "cannot copy %s: the source does not have %" PRIu64 " bytes",
			       w->cipher.path, w->bytes);
	digest_put(w->hash, block->data, block->len);
	buf_clear(&w->ciphertext);
	if (s->options.key_file)
		backup_encrypt(&w->cipher, block->data, block->len, offset + block->len == w->bytes,
			       &w->ciphertext);
	rv = s->backend->ops->append(s->backend, stored->data, stored->len, e);
	report_progress(s, block->len, true);
	return rv;
}

int backup_write(struct backup_store *s, const char *path, uint64_t bytes, backup_source_cb *source,
		 void *arg, struct backup_check *check, char sha[BACKUP_SHA], struct err *e)
{
	struct backup_backend *b = s->backend;
	struct file_writer w = { .store = s,
				 .bytes = bytes,
				 .source = source,
				 .arg = arg,
				 .cipher = { .key = &s->key, .path = path },
				 .hash = digest_new(DIGEST_SHA256) };
	int rv = b->ops->create(b, path, stored_size(s, bytes), e);

	if (!rv)
		rv = backup_check_file(check, bytes, copy_block, &w, e);
	if (!rv)
		rv = b->ops->commit(b, e);
	if (!rv && s->present)
		json_object_set_new(s->present, path, json_true());
	b->ops->discard(b);
	finish_hash(&w.hash, sha);
	backup_cipher_release(&w.cipher);
	buf_release(&w.ciphertext);
	return rv;
}

static int read_from_memory(void *arg, uint64_t offset, struct buf *out, struct err *e)
{
	const struct buf *contents = arg;

	(void)e;
	buf_put(out, contents->data + offset, min_u64(BLOCK, contents->len - offset));
	return 0;
}

int backup_put(struct backup_store *s, const char *path, const struct buf *contents,
	       char sha[BACKUP_SHA], struct err *e)
{
	struct buf borrowed = *contents;

	return backup_write(s, path, contents->len, read_from_memory, &borrowed, NULL, sha, e);
}

int backup_copy(struct backup_store *from, const json_t *entry, struct backup_store *to,
		const char *path, struct backup_check *check, struct err *e)
{
	struct file_reader r = reader_of_entry(from, entry);
	char sha[BACKUP_SHA];
	int rv = backup_write(to, path, r.expected_bytes, read_from_store, &r, check, sha, e);

	reader_release(&r);
	return rv;
}

/* ---- Updating ---------------------------------------------------------------------------- */

static int on_listed_file(void *arg, const char *path, struct err *e)
{
	struct backup_store *s = arg;

	if (json_object_size(s->present) == LISTED_FILES_MAX)
		return err_set(e, ERR_TOO_LARGE, "cannot list %s: it has more than %d files",
			       s->backend->name, LISTED_FILES_MAX);
	if (backup_is_snapshot_file(path) || backup_is_log_file(path)) {
		json_object_set_new(s->present, path, json_true());
		return 0;
	}
	if (s->listed || !strcmp(path, BACKUP_LOCK) || !strcmp(path, BACKUP_JSON) ||
	    !strcmp(path, BACKUP_JSON ".part"))
		return 0;
	/* Without a catalog, this may be a mistyped location that holds other data. */
	return err_set(e, ERR_EXISTS,
		       "cannot back up to %s: it contains the unrelated file %.100s; use an empty "
		       "directory or prefix",
		       s->backend->name, path);
}

static int list_files(struct backup_store *s, struct err *e)
{
	json_decref(s->present);
	s->present = json_object();
	return backup_list(s, on_listed_file, s, e);
}

static void index_catalog(struct backup_store *s, const json_t *catalog)
{
	json_t *shard, *entry;
	size_t i, k;

	json_decref(s->listed);
	s->listed = json_object();
	json_array_foreach(json_object_get(catalog, "shard"), i, shard)
		json_array_foreach(json_object_get(shard, "files"), k, entry)
			json_object_set(s->listed, backup_entry_path(entry), entry);
}

static bool same_field(const json_t *a, const json_t *b, const char *name)
{
	return json_equal(json_object_get(a, name), json_object_get(b, name));
}

/* Shards are added but never removed, so a cluster with fewer shards has another history. */
static bool has_all_shards(const json_t *cluster, const json_t *catalog)
{
	return backup_initial_shards(cluster) == backup_initial_shards(catalog) &&
	       json_integer_value(json_object_get(cluster, "shards")) >=
		       json_integer_value(json_object_get(catalog, "shards"));
}

static int inspect_destination(struct backup_store *s, const json_t *cluster, struct err *e)
{
	json_t *catalog;
	int rv = backup_load(s, &catalog, e);

	if (!rv && !same_field(catalog, cluster, "cluster_id"))
		rv = err_set(e, ERR_EXISTS,
			     "cannot back up to %s: it contains a backup of another cluster",
			     s->backend->name);
	if (!rv && !has_all_shards(cluster, catalog))
		rv = err_set(e, ERR_EXISTS,
			     "cannot back up to %s: it contains a backup with a different number "
			     "of shards; " BACKUP_HISTORY_ADVICE,
			     s->backend->name);
	if (!rv)
		index_catalog(s, catalog);
	json_decref(s->previous);
	s->previous = catalog;
	return rv && rv != ERR_NOT_FOUND ? rv : list_files(s, e);
}

int backup_update_begin(struct backup_store *s, const json_t *cluster, struct err *e)
{
	/* Locking writes a file, so a wrong destination must be rejected first. Only the state
	 * that is read under the lock is reliable. */
	int rv = inspect_destination(s, cluster, e);
	char *token = s->options.lock_token;

	if (token)
		memcpy(s->backend->token, token, BACKUP_TOKEN_LEN);
	if (!rv)
		rv = s->backend->ops->lock(s->backend, e);
	if (!rv && token)
		memcpy(token, s->backend->token, BACKUP_TOKEN_LEN);
	return rv ? rv : inspect_destination(s, cluster, e);
}

const json_t *backup_current(const struct backup_store *s)
{
	return s->previous;
}

const json_t *backup_previous_shard(const struct backup_store *s, uint32_t shard)
{
	const json_t *entry;
	size_t i;

	json_array_foreach(json_object_get(s->previous, "shard"), i, entry)
		if (json_integer_value(json_object_get(entry, "shard")) == shard)
			return entry;
	return NULL;
}

bool backup_reuse(struct backup_store *s, const char *path, uint64_t bytes,
		  struct backup_check *check, char sha[BACKUP_SHA])
{
	const json_t *entry = json_object_get(s->listed, path);
	struct file_reader r;
	struct err ignored;

	if (backup_probe(s, path, &ignored))
		return false;
	/* A listed file passed its check when it was written. */
	if (backup_entry_bytes(entry) == bytes && s->options.trust_catalog) {
		memcpy(sha, backup_entry_sha(entry), BACKUP_SHA);
		report_progress(s, bytes, false);
		return true;
	}
	r = reader_of(s, path, bytes, backup_entry_sha(entry));
	if (check_file(&r, check, &ignored))
		return false;
	memcpy(sha, r.sha, BACKUP_SHA);
	return true;
}

/* The catalog is built from the nodes' responses, so a faulty node could make it unusable. It must
 * then not replace the previous one. */
static int check_restorable(struct backup_store *s, const struct buf *text, struct err *e)
{
	json_t *catalog, *shard;
	struct snap_manifest m;
	size_t i;
	int rv = backup_parse(text->data, text->len, &catalog, e);

	json_array_foreach(json_object_get(catalog, "shard"), i, shard)
		if (!rv && !(rv = backup_manifest(s, shard, &m, e)))
			snap_release(&m);
	json_decref(catalog);
	return rv ? err_wrap(e, "cannot complete the backup") : 0;
}

int backup_update_commit(struct backup_store *s, const json_t *catalog, struct err *e)
{
	char *json = json_dumps(catalog, JSON_INDENT(1)), sha[BACKUP_SHA];
	struct buf text = { .data = (uint8_t *)json, .len = strlen(json) };
	const json_t *entry;
	const char *path;
	int rv;

	index_catalog(s, catalog);
	rv = list_files(s, e);
	json_object_foreach(s->listed, path, entry)
		if (!rv && !json_object_get(s->present, path) && backup_probe(s, path, e))
			rv = err_wrap(e, "cannot complete the backup");
	if (!rv && text.len > BACKUP_JSON_MAX)
		rv = err_set(e, ERR_TOO_LARGE,
			     "cannot complete the backup: " BACKUP_JSON " would exceed %u MiB",
			     BACKUP_JSON_MAX >> 20);
	if (!rv)
		rv = check_restorable(s, &text, e);
	if (!rv)
		rv = backup_put(s, BACKUP_JSON, &text, sha, e);
	if (!rv) {
		json_decref(s->previous);
		s->previous = json_deep_copy(catalog);
	}
	index_catalog(s, s->previous);
	free(json);
	return rv;
}

int backup_remove(struct backup_store *s, const char *path, struct err *e)
{
	return s->backend->ops->remove(s->backend, path, e);
}

static bool is_obsolete(const struct backup_store *s, const char *path, bool keep_sealed)
{
	struct backup_log_range log = backup_log_range(s->previous);

	if (backup_is_log_file(path))
		return !s->previous || backup_log_number(path, log.id) < log.first;
	if (keep_sealed && strstr(path, "/seg/") && !strstr(path, ".open."))
		return false;
	return backup_is_snapshot_file(path) && !json_object_get(s->listed, path);
}

int backup_update_prune(struct backup_store *s, bool keep_sealed, struct err *e)
{
	const json_t *value;
	const char *path;
	void *next;
	int rv = 0;

	json_object_foreach_safe(s->present, next, path,
				 value) if (!rv && is_obsolete(s, path, keep_sealed) &&
					    !(rv = backup_remove(s, path, e)))
		json_object_del(s->present, path);
	return rv;
}

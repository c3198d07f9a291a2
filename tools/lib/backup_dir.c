/* Reads, writes and verifies the files of a backup directory. */
#include "tools/lib/backup_dir.h"
#include "base/alloc.h"
#include "base/codec/hex.h"
#include "base/os/file.h"
#include "consensus/cmd.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <openssl/evp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define CHUNK (1u << 20)
#define FILE_MAX (256 << 20) /* size limit for backup.json and manifests */

/* ---- File names -------------------------------------------------------------------------- */

void backup_manifest_name(const struct snap_manifest *m, char out[BACKUP_PATH_MAX])
{
	snprintf(out, BACKUP_PATH_MAX, "%04u/manifest-%016" PRIx64 ".snap", m->shard, m->id);
}

void backup_name(const struct snap_manifest *m, uint32_t file, char out[BACKUP_PATH_MAX])
{
	const struct snap_segment *g;

	if (!file) {
		snprintf(out, BACKUP_PATH_MAX, "%04u/rows-%016" PRIx64 ".snap", m->shard, m->id);
		return;
	}
	g = &m->segments[(file - 1) / 2];
	snprintf(out, BACKUP_PATH_MAX, "%04u/seg/%016" PRIx64 ".%u.%" PRIu64 "%s.%s", m->shard,
		 g->base, g->generation, g->end, g->sealed ? "" : ".open",
		 file % 2 ? "seg" : "idx");
}

/* ---- Copying and hashing ----------------------------------------------------------------- */

int backup_mkdirs(const char *dir, const char *name, struct err *e)
{
	char *path = xasprintf("%s/%s", dir, name), *p;
	int rv = 0;

	for (p = path + 1; *p && !rv; p++) {
		if (*p != '/')
			continue;
		*p = 0;
		if (mkdir(path, 0700) && errno != EEXIST)
			rv = err_errno(e, errno, "cannot create directory %s", path);
		else if (strlen(path) >= strlen(dir))
			rv = file_sync_parent(path, e);
		*p = '/';
	}
	free(path);
	return rv;
}

/* Hashes a file while optionally copying it. */
struct hash_stream {
	int in, out; /* `out` is -1 when only hashing */
	const char *from, *to;
	EVP_MD_CTX *md;
	struct progress *p;
};

static int process_stream(struct hash_stream *stream, uint64_t bytes, struct err *e)
{
	uint8_t *buf = xmalloc(CHUNK);
	int rv = 0;

	while (bytes && !rv) {
		size_t want = bytes < CHUNK ? (size_t)bytes : CHUNK;
		ssize_t got = read(stream->in, buf, want);

		if (got < 0 && errno == EINTR)
			continue;
		if (got < 0) {
			rv = err_errno(e, errno, "cannot read %s", stream->from);
		} else if (!got) {
			rv = err_set(e, ERR_CORRUPT,
				     "cannot read %s: the file is shorter than expected",
				     stream->from);
		} else if (!EVP_DigestUpdate(stream->md, buf, (size_t)got)) {
			rv = err_set(e, ERR_INVALID,
				     "cannot compute a SHA-256 checksum: OpenSSL failed");
		} else {
			if (stream->out >= 0)
				rv = file_write_all(stream->out, buf, (size_t)got, stream->to, e);
			bytes -= (uint64_t)got;
			if (!rv && stream->p)
				progress_add(stream->p, (uint64_t)got, stream->out >= 0);
		}
	}
	free(buf);
	return rv;
}

static int compute_digest(struct hash_stream *stream, uint64_t bytes, char sha[BACKUP_SHA],
			  struct err *e)
{
	uint8_t sum[EVP_MAX_MD_SIZE];
	int rv;

	stream->md = EVP_MD_CTX_new();
	if (!stream->md || !EVP_DigestInit_ex(stream->md, EVP_sha256(), NULL))
		rv = err_set(e, ERR_INVALID, "cannot compute a SHA-256 checksum: OpenSSL failed");
	else
		rv = process_stream(stream, bytes, e);
	if (!rv && !EVP_DigestFinal_ex(stream->md, sum, NULL))
		rv = err_set(e, ERR_INVALID, "cannot compute a SHA-256 checksum: OpenSSL failed");
	if (!rv)
		hex_encode(sha, sum, 32);
	EVP_MD_CTX_free(stream->md);
	return rv;
}

int backup_copy(const char *from, const char *to, uint64_t bytes, char sha[BACKUP_SHA],
		struct progress *p, struct err *e)
{
	char *part = xasprintf("%s.part", to);
	struct hash_stream stream = { .from = from, .to = part, .out = -1, .p = p };
	int rv;

	stream.in = open(from, O_RDONLY | O_CLOEXEC);
	if (stream.in < 0) {
		rv = err_errno(e, errno, "cannot open %s", from);
	} else {
		stream.out = open(part, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
		rv = stream.out < 0 ? err_errno(e, errno, "cannot create %s", part) :
				      compute_digest(&stream, bytes, sha, e);
	}
	if (stream.in >= 0)
		close(stream.in);
	if (!rv)
		rv = file_install(stream.out, part, to, 0, e);
	else if (stream.out >= 0)
		close(stream.out);
	free(part);
	return rv;
}

int backup_put(const char *to, const void *p, size_t n, char sha[BACKUP_SHA], struct err *e)
{
	uint8_t sum[EVP_MAX_MD_SIZE];
	int rv = file_write_atomic(to, ".part", p, n, 0600, 0, e);

	if (rv || !sha)
		return rv;
	if (!EVP_Digest(p, n, sum, NULL, EVP_sha256(), NULL))
		return err_set(e, ERR_INVALID, "cannot compute a SHA-256 checksum: OpenSSL failed");
	hex_encode(sha, sum, 32);
	return 0;
}

int backup_sha(const char *path, uint64_t bytes, char sha[BACKUP_SHA], struct progress *p,
	       struct err *e)
{
	struct hash_stream stream = { .from = path, .out = -1, .p = p };
	struct stat st;
	int rv;

	stream.in = open(path, O_RDONLY | O_CLOEXEC);
	if (stream.in < 0)
		return errno == ENOENT ? err_set(e, ERR_NOT_FOUND, "%s is missing", path) :
					 err_errno(e, errno, "cannot read %s", path);
	if (fstat(stream.in, &st))
		rv = err_errno(e, errno, "cannot read %s", path);
	else if ((uint64_t)st.st_size != bytes)
		rv = err_set(e, ERR_CORRUPT, "%s has %" PRIu64 " bytes, expected %" PRIu64, path,
			     (uint64_t)st.st_size, bytes);
	else
		rv = compute_digest(&stream, bytes, sha, e);
	close(stream.in);
	return rv;
}

/* ---- backup.json ------------------------------------------------------------------- */

/* Returns the path of a file entry, or NULL if it is invalid or could escape the directory. */
static const char *entry_path(const json_t *f)
{
	const char *s = json_string_value(json_object_get(f, "path"));

	return s && *s && *s != '/' && !strstr(s, "..") && strlen(s) < BACKUP_PATH_MAX ? s : NULL;
}

static bool validate_file_entry(const json_t *f, json_int_t *last)
{
	const json_t *n = json_object_get(f, "file"), *bytes = json_object_get(f, "bytes");
	const char *sha = json_string_value(json_object_get(f, "sha256"));

	if (!json_is_integer(n) || json_integer_value(n) <= *last || !entry_path(f) ||
	    !json_is_integer(bytes) || json_integer_value(bytes) < 1 || !sha ||
	    strlen(sha) != BACKUP_SHA - 1)
		return false;
	*last = json_integer_value(n);
	return true;
}

static const char *validate_shard_entry(const json_t *s, bool seen[SHARDS_MAX], json_int_t shards)
{
	const json_t *n = json_object_get(s, "shard"), *list = json_object_get(s, "files"), *f;
	json_int_t id = json_integer_value(n), last = -2;
	size_t i;

	if (!json_is_integer(n) || id < 0 || id >= shards || seen[id])
		return "each shard must be listed exactly once";
	seen[id] = true;
	if (json_integer_value(json_object_get(json_array_get(list, 0), "file")) != -1)
		return "each shard's first file must be its manifest";
	json_array_foreach(list, i, f)
		if (!validate_file_entry(f, &last))
			return "files must be in ascending order and have path, bytes and "
			       "sha256";
	return NULL;
}

static bool is_u32(const json_t *n)
{
	return json_is_integer(n) && json_integer_value(n) >= 0 &&
	       json_integer_value(n) <= (json_int_t)UINT32_MAX;
}

/* Returns a description of the first violated rule, or NULL if the catalog is valid. */
static const char *validate_catalog(const json_t *o)
{
	const json_t *list = json_object_get(o, "shard"), *s,
		     *shards = json_object_get(o, "shards");
	json_int_t n = json_integer_value(shards);
	bool seen[SHARDS_MAX] = { false };
	const char *error;
	size_t i;

	if (!json_is_integer(shards) || n < 1 || n > SHARDS_MAX ||
	    json_array_size(list) != (size_t)n)
		return "the number of shard entries must equal \"shards\"";
	if (!is_u32(json_object_get(o, "level")) || !is_u32(json_object_get(o, "epoch")))
		return "level and epoch must be unsigned 32-bit numbers";
	json_array_foreach(list, i, s) {
		error = validate_shard_entry(s, seen, n);
		if (error)
			return error;
	}
	return NULL;
}

int backup_parse(const void *p, size_t n, json_t **out, struct err *e)
{
	json_error_t error;
	json_t *o = json_loadb(p, n, JSON_REJECT_DUPLICATES, &error), *format;
	const char *rule;
	int rv = 0;

	*out = NULL;
	format = json_object_get(o, "format");
	if (!o)
		rv = err_set(e, ERR_FORMAT, "line %d: %s", error.line, error.text);
	else if (!json_is_integer(format) || !json_is_array(json_object_get(o, "shard")))
		rv = err_set(e, ERR_FORMAT,
			     "not a backup catalog: \"format\" or \"shard\" is missing");
	else if (json_integer_value(format) != BACKUP_FORMAT)
		rv = err_set(e, ERR_VERSION,
			     "unsupported backup format %" JSON_INTEGER_FORMAT
			     "; this version supports format %d",
			     json_integer_value(format), BACKUP_FORMAT);
	else if ((rule = validate_catalog(o)))
		rv = err_set(e, ERR_FORMAT, "invalid backup catalog: %s", rule);
	if (rv)
		json_decref(o);
	else
		*out = o;
	return rv;
}

/* Reads an entire file. The caller frees *p, even after an error. */
static int read_file(const char *path, uint8_t **p, size_t *n, struct err *e)
{
	int fd = open(path, O_RDONLY | O_CLOEXEC), rv = 0;
	struct stat st;
	ssize_t got = 1;

	*p = NULL;
	*n = 0;
	if (fd < 0)
		return errno == ENOENT ? err_set(e, ERR_NOT_FOUND, "%s is missing", path) :
					 err_errno(e, errno, "cannot read %s", path);
	if (fstat(fd, &st))
		rv = err_errno(e, errno, "cannot read %s", path);
	else if (!S_ISREG(st.st_mode) || st.st_size > FILE_MAX)
		rv = err_set(e, ERR_FORMAT,
			     "cannot read %s: expected a regular file of at most %u MiB", path,
			     FILE_MAX >> 20);
	else
		*p = xmalloc((size_t)st.st_size + 1);
	while (!rv && got && *n < (size_t)st.st_size) {
		got = read(fd, *p + *n, (size_t)st.st_size - *n);
		if (got < 0 && errno != EINTR)
			rv = err_errno(e, errno, "cannot read %s", path);
		else if (got > 0)
			*n += (size_t)got;
	}
	close(fd);
	return rv;
}

int backup_load(const char *dir, json_t **out, struct err *e)
{
	char *path = xasprintf("%s/" BACKUP_JSON, dir);
	uint8_t *p;
	size_t n;
	int rv = read_file(path, &p, &n, e);

	*out = NULL;
	if (!rv && backup_parse(p, n, out, e))
		rv = err_wrap(e, "%s", path);
	free(p);
	free(path);
	return rv;
}

int backup_save(const char *dir, const json_t *o, struct err *e)
{
	char *path = xasprintf("%s/" BACKUP_JSON, dir);
	char *text = json_dumps(o, JSON_INDENT(1));
	int rv = backup_put(path, text, strlen(text), NULL, e);

	free(text);
	free(path);
	return rv;
}

const json_t *backup_file(const json_t *shard, uint32_t file)
{
	const json_t *list = json_object_get(shard, "files"), *f;
	size_t low = 1, high = json_array_size(list);

	while (low < high) { /* entry 0 is the manifest; the rest are sorted by number */
		size_t mid = low + (high - low) / 2;
		json_int_t n;

		f = json_array_get(list, mid);
		n = json_integer_value(json_object_get(f, "file"));
		if (n == (json_int_t)file)
			return f;
		if (n < (json_int_t)file)
			low = mid + 1;
		else
			high = mid;
	}
	return NULL;
}

static int check_file(const char *dir, const json_t *f, struct progress *p, struct err *e)
{
	const char *expected = json_string_value(json_object_get(f, "sha256"));
	char *path = xasprintf("%s/%s", dir, entry_path(f)), sha[BACKUP_SHA];
	int rv = backup_sha(path, (uint64_t)json_integer_value(json_object_get(f, "bytes")), sha, p,
			    e);

	if (!rv && strcmp(sha, expected))
		rv = err_set(e, ERR_CORRUPT,
			     "%s is corrupt: its checksum does not match backup.json", path);
	free(path);
	return rv;
}

/* Checks that the manifest belongs to the shard and that backup.json lists all of its files. */
static int check_shard(const char *dir, const json_t *shard, struct err *e)
{
	json_int_t id = json_integer_value(json_object_get(shard, "shard"));
	char name[BACKUP_PATH_MAX];
	struct snap_manifest m;
	uint32_t i;
	int rv = backup_manifest(dir, shard, &m, e);

	if (rv)
		return rv;
	if (m.shard != (uint64_t)id)
		rv = err_set(e, ERR_CORRUPT,
			     "the manifest of shard %" JSON_INTEGER_FORMAT
			     " belongs to another shard",
			     id);
	for (i = 0; !rv && i < snap_files(&m); i++) {
		const json_t *f = backup_file(shard, i);
		uint64_t bytes = snap_file_bytes(&m, i);

		if (!bytes)
			continue;
		backup_name(&m, i, name);
		if (!f || strcmp(entry_path(f), name) ||
		    (uint64_t)json_integer_value(json_object_get(f, "bytes")) != bytes)
			rv = err_set(e, ERR_CORRUPT,
				     "backup.json does not list %s with the expected size", name);
	}
	snap_release(&m);
	return rv;
}

int backup_verify(const char *dir, const json_t *o, struct progress *p, unsigned *n_failed,
		  struct err *e)
{
	const json_t *s, *f;
	struct err failure;
	size_t i, k;

	*n_failed = 0;
	json_array_foreach(json_object_get(o, "shard"), i, s) {
		unsigned failed_before = *n_failed;

		json_array_foreach(json_object_get(s, "files"), k, f)
			if (check_file(dir, f, p, &failure) && !(*n_failed)++)
				*e = failure;
		if (*n_failed == failed_before && check_shard(dir, s, &failure) && !(*n_failed)++)
			*e = failure;
	}
	return *n_failed ? ERR_CORRUPT : 0;
}

int backup_manifest(const char *dir, const json_t *shard, struct snap_manifest *m, struct err *e)
{
	const json_t *f = json_array_get(json_object_get(shard, "files"), 0);
	uint8_t *p;
	char *path;
	size_t n;
	int rv = check_file(dir, f, NULL, e);

	if (rv)
		return rv;
	path = xasprintf("%s/%s", dir, entry_path(f));
	rv = read_file(path, &p, &n, e);
	if (!rv && snap_decode(m, p, n, e))
		rv = err_wrap(e, "%s", path);
	free(p);
	free(path);
	return rv;
}

/* Names the files of a cluster backup, and parses and validates its catalog. */
#include "base/codec/big_endian.h"
#include "base/codec/hex.h"
#include "base/crypto/hash.h"
#include "consensus/fsm/cmd.h"
#include "tools/backup/catalog.h"
#include "tools/backup/cipher.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- File names -------------------------------------------------------------------------- */

void backup_manifest_name(const struct snap_manifest *m, char out[BACKUP_PATH_MAX])
{
	snprintf(out, BACKUP_PATH_MAX, "%04u/manifest-%016" PRIx64 ".snap", m->shard, m->id);
}

void backup_name(const struct snap_manifest *m, uint32_t file, char out[BACKUP_PATH_MAX])
{
	const struct snap_segment *g;
	char suffix[16] = "seg";

	if (!file) {
		snprintf(out, BACKUP_PATH_MAX, "%04u/rows-%016" PRIx64 ".snap", m->shard, m->id);
		return;
	}
	/* The offsets alone do not identify a segment. A restored cluster writes other records at
	 * the same offsets, and replicas may compress the same records to different sizes. */
	g = &m->segments[(file - 1) / 2];
	/* An index is not validated, so a truncated one must not replace the intact one. */
	if (file % 2 == 0)
		snprintf(suffix, sizeof suffix, "%u.idx", (uint32_t)g->idx_bytes);
	snprintf(out, BACKUP_PATH_MAX,
		 "%04u/seg/%016" PRIx64 ".%u.%" PRIu64 ".%016" PRIx64 ".%" PRIu64 "%s.%s", m->shard,
		 g->base, g->generation, g->end, get_be64(g->chain), g->bytes,
		 g->sealed ? "" : ".open", suffix);
}

void backup_object_name(uint32_t shard, const struct tier_object *o, char out[BACKUP_PATH_MAX])
{
	snprintf(out, BACKUP_PATH_MAX, "%04u/seg/%016" PRIx64 ".%016" PRIx64 ".obj", shard,
		 o->number, xxh3(o, tier_object_bytes(o).len));
}

bool backup_is_snapshot_file(const char *path)
{
	static const char *const suffixes[] = { ".snap", ".seg", ".idx", ".obj", ".part" };
	const char *name, *suffix = strrchr(path, '.');

	if (strspn(path, "0123456789") != 4 || path[4] != '/' || !suffix)
		return false;
	name = path + (strncmp(path + 5, "seg/", 4) ? 5 : 9);
	for (size_t i = 0; i < sizeof suffixes / sizeof *suffixes; i++)
		if (!strcmp(suffix, suffixes[i]))
			return !strchr(name, '/');
	return false;
}

void backup_log_name(const char *id, uint64_t number, char out[BACKUP_PATH_MAX])
{
	snprintf(out, BACKUP_PATH_MAX, "log/%s-%012" PRIu64 ".log", id, number);
}

static bool is_log_id(const char *text)
{
	return strspn(text, "0123456789abcdef") == BACKUP_LOG_ID - 1;
}

bool backup_is_log_file(const char *path)
{
	const char *number;

	if (strncmp(path, "log/", 4) || !is_log_id(path + 4) || path[3 + BACKUP_LOG_ID] != '-')
		return false;
	number = path + 4 + BACKUP_LOG_ID;
	return strspn(number, "0123456789") == 12 &&
	       (!strcmp(number + 12, ".log") || !strcmp(number + 12, ".log.part"));
}

uint64_t backup_log_number(const char *path, const char *id)
{
	if (!backup_is_log_file(path) || strncmp(path + 4, id, BACKUP_LOG_ID - 1) ||
	    strstr(path, ".part"))
		return 0;
	return strtoull(path + 4 + BACKUP_LOG_ID, NULL, 10);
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

uint32_t backup_initial_shards(const json_t *catalog)
{
	const json_t *n = json_object_get(catalog, "initial_shards");

	return is_u32(n) ? (uint32_t)json_integer_value(n) : 0;
}

struct backup_log_range backup_log_range(const json_t *catalog)
{
	const json_t *log = json_object_get(catalog, "log");
	const char *id = json_string_value(json_object_get(log, "id"));

	return (struct backup_log_range){
		.id = id ? id : "",
		.first = (uint64_t)json_integer_value(json_object_get(log, "first")),
		.last = (uint64_t)json_integer_value(json_object_get(log, "last")),
		.earlier_bytes =
			(uint64_t)json_integer_value(json_object_get(log, "earlier_bytes")),
	};
}

static bool log_range_is_valid(struct backup_log_range log)
{
	return is_log_id(log.id) && !log.id[BACKUP_LOG_ID - 1] && log.first &&
	       log.first <= log.last && log.last <= U53_MAX;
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
	if (!backup_initial_shards(o) || backup_initial_shards(o) > n)
		return "\"initial_shards\" must be from 1 to \"shards\"";
	if (!is_u32(json_object_get(o, "level")) || !is_u32(json_object_get(o, "epoch")))
		return "level and epoch must be unsigned 32-bit numbers";
	if (!log_range_is_valid(backup_log_range(o)))
		return "\"log\" must have an ID and a range of files";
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
	json_t *o, *format;
	const char *rule;
	int rv = 0;

	*out = NULL;
	if (backup_is_encrypted(p, n))
		return err_set(e, ERR_PERM, "the backup is encrypted");
	o = json_loadb(p, n, JSON_REJECT_DUPLICATES, &error);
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

void backup_set_checksum(json_t *catalog)
{
	uint8_t sum[SHA256_LEN];
	char hex[BACKUP_SHA], *text;

	json_object_del(catalog, "checksum");
	text = json_dumps(catalog, JSON_COMPACT | JSON_SORT_KEYS);
	sha256(text, strlen(text), sum);
	free(text);
	json_object_set_new(catalog, "checksum", json_string(hex_encode(hex, sum, sizeof sum)));
}

bool backup_checksum_matches(json_t *catalog)
{
	json_t *expected = json_copy(catalog);
	bool matches;

	backup_set_checksum(expected);
	matches = json_equal(expected, catalog);
	json_decref(expected);
	return matches;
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

const char *backup_entry_path(const json_t *entry)
{
	return json_string_value(json_object_get(entry, "path"));
}

const char *backup_entry_sha(const json_t *entry)
{
	return json_string_value(json_object_get(entry, "sha256"));
}

uint64_t backup_entry_bytes(const json_t *entry)
{
	return (uint64_t)json_integer_value(json_object_get(entry, "bytes"));
}

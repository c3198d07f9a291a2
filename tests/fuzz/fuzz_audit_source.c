/* Fuzzes the offline sources of quipu-audit and the verified reader.
 *
 * The input is a bundle, or else a backup of one shard: the manifest, the row stream and one
 * segment, each with a varint length. The harness trusts the signer set in the input, so a seed
 * with valid signatures reaches the code that verifies pages and locates changes. */
#include "base/assert.h"
#include "base/os/file.h"
#include "log/segment/frame.h"
#include "tools/backup/catalog.h"
#include "tools/quipu-audit/reader/reader.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define SHARDS_READ_MAX 4
#define SHA "\"0000000000000000000000000000000000000000000000000000000000000000\""
#define FILE_ENTRY(number, name) \
	"{\"file\":" #number ",\"path\":\"" name "\",\"bytes\":1,\"sha256\":" SHA "}"
#define FILE_ENTRIES FILE_ENTRY(-1, "manifest") "," FILE_ENTRY(0, "rows") "," FILE_ENTRY(1, "seg")

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static const char catalog[] =
	"{\"log\":{\"id\":\"0000000000000000\",\"first\":1,\"last\":1},"
	"\"shards\":1,\"initial_shards\":1,\"level\":1,\"epoch\":0,\"cluster_id\":"
	"\"00000000000000000000000000000000\",\"shard\":[{\"shard\":0,"
	"\"files\":[" FILE_ENTRIES "]}]}";
static const char *const files[] = { "manifest", "rows", "seg", "backup.json", "bundle" };
static char dir[] = "/tmp/quipu-fuzz-XXXXXX";

static const char *path_of(const char *name)
{
	static char path[64];

	snprintf(path, sizeof path, "%s/%s", dir, name);
	return path;
}

static void remove_dir(void)
{
	for (size_t i = 0; i < sizeof files / sizeof *files; i++)
		unlink(path_of(files[i]));
	rmdir(dir);
}

static void write_file(const char *name, const void *p, size_t n)
{
	int fd = open(path_of(name), O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);

	AN(fd >= 0);
	AZ(file_write_all(fd, p, n, name, NULL));
	close(fd);
}

static int open_source(struct source **source, const uint8_t *data, size_t size, struct err *e)
{
	struct cursor in = cursor_of(data, size);
	static bool created;

	if (!created) {
		json_t *o = json_loads(catalog, 0, NULL);

		AN(mkdtemp(dir));
		AZ(atexit(remove_dir));
		json_object_set_new(o, "format", json_integer(BACKUP_FORMAT));
		backup_set_checksum(o);
		AZ(json_dump_file(o, path_of("backup.json"), 0));
		json_decref(o);
		created = true;
	}
	if (size >= 5 && !memcmp(data, "QUIPU", 5)) {
		write_file("bundle", data, size);
		return source_open_bundle(source, path_of("bundle"), e);
	}
	for (unsigned i = 0; i < 3; i++) {
		size_t n;
		const uint8_t *p = cursor_lv(&in, size, &n);

		write_file(files[i], p, n);
	}
	return source_open_backup(source, dir, e);
}

static void read_records(struct source *source, uint32_t shard, const struct msglog_signers *set)
{
	struct msglog_pin pins[SHARDS_READ_MAX] = { 0 };
	struct msglog_trust trust = { .shards = set->id.shards, .quorum = 1, .pins = pins };
	enum reader_event event = READER_FAILED;
	uint64_t next = 0;
	struct record record;
	struct reader r;
	tlog_hash leaf;

	memcpy(trust.cluster, set->id.cluster, sizeof trust.cluster);
	pins[shard].version = set->version;
	memcpy(pins[shard].hash, set->hash, sizeof set->hash);
	reader_init(&r, source, &trust, shard, NULL);
	r.page_bytes = 2048;
	if (!reader_update(&r, 0)) {
		while ((event = reader_next(&r, &record)) > READER_END) {
			AN((event == READER_GAP ? r.gap.first : record.offset) == next);
			next = event == READER_GAP ? r.gap.end : next + 1;
			if (event == READER_GAP)
				continue;
			record_leaf_hash(&record, leaf);
			AZ(memcmp(leaf, r.leaf, sizeof leaf));
		}
	}
	AN(event == READER_END ? next == r.end : r.finding.class && r.finding.message[0]);
	reader_release(&r);
}

static void read_shard(struct source *source, uint32_t shard)
{
	const struct source_bounds *b = &source->bounds[shard];
	const struct audit_request requests[] = {
		{ AUDIT_Q_SIGNERS, .from = 1 },
		{ AUDIT_Q_RECORDS, b->start, .size = b->end },
		{ AUDIT_Q_HASHES, b->start / 4, .count = 2, .level = 2 },
		{ AUDIT_Q_INCLUSION, b->start, .size = b->end },
		{ AUDIT_Q_CONSISTENCY, b->end / 3, .size = b->end },
		{ AUDIT_Q_FIND_TIME, .from = TLOG_SIZE_MAX },
		{ AUDIT_Q_PERMANENT, .size = b->end },
		{ .op = AUDIT_Q_HEAD },
	};
	struct buf response = BUF_INIT;
	struct msglog_signers set;
	struct audit_head head;
	struct err e;
	int rv = 0;

	for (size_t i = 0; i < sizeof requests / sizeof *requests; i++)
		rv = source_query(source, shard, &requests[i], &response, &e);
	if (!rv && !audit_head_get(&head, response.data, response.len, &e) &&
	    !msglog_signers_parse(&set, head.signers.p, cursor_left(&head.signers), &e))
		read_records(source, shard, &set);
	if (b->present)
		source_verify_checksum(source, shard, &e);
	buf_release(&response);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct source *source;
	struct buf cut = BUF_INIT;
	struct err e = { 0 };

	if (open_source(&source, data, size, &e)) {
		AN(e.msg[0]);
		return 0;
	}
	for (uint32_t i = 0; i < source->shards && i < SHARDS_READ_MAX; i++)
		read_shard(source, i);
	source_read_signed_cut(source, &cut, &e);
	buf_release(&cut);
	source_close(source);
	return 0;
}

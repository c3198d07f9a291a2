/* Reads and writes node.meta, which is a struct nodemeta behind a checked header. */
#include "log/meta/node_meta.h"
#include "base/assert.h"
#include "log/checked_header.h"
#include "log/mirrored_file.h"

#include <inttypes.h>
#include <string.h>

/* The version also covers the formats that have none of their own: commands and state rows. */
static const struct checked_format format = { "QUIPUNM1", "node.meta file", 8 };

void nodemeta_encode(const struct nodemeta *m, uint8_t out[NODEMETA_SIZE])
{
	checked_encode(&format, out, NODEMETA_SIZE, m, sizeof *m);
}

int nodemeta_decode(struct nodemeta *m, const uint8_t *p, size_t n, struct err *e)
{
	int rv = checked_decode(&format, bytes_of(p, n), NODEMETA_SIZE, m, sizeof *m, e);

	if (!rv && m->joined > 1)
		return err_set(e, ERR_FORMAT, "unknown flags 0x%x", m->joined);
	return rv;
}

static int validate_copy(const uint8_t *p, size_t n, uint64_t *seq, struct err *e)
{
	struct nodemeta m;

	*seq = 0; /* There is no sequence number, so the first copy takes precedence. */
	return nodemeta_decode(&m, p, n, e);
}

const struct mirrored_format nodemeta_format = { { "node.meta", "node.meta.2" },
						 NODEMETA_SIZE,
						 validate_copy };

static void on_dir_entry(void *arg, const char *name, bool is_dir)
{
	bool *has_data = arg;

	if (is_dir && (!strcmp(name, "journal") || !strcmp(name, "shards")))
		*has_data = true;
}

int nodemeta_has_data(struct disk *disk, bool *has_data, struct err *e)
{
	*has_data = false;
	return disk->ops->list(disk, "", on_dir_entry, has_data, e);
}

int nodemeta_save(struct disk *disk, const struct nodemeta *m, struct err *e)
{
	uint8_t bytes[NODEMETA_SIZE];

	nodemeta_encode(m, bytes);
	return mirrored_write(&nodemeta_format, disk, bytes, e);
}

int nodemeta_read(struct disk *disk, struct nodemeta *m, struct err *e)
{
	struct mirrored_file file;
	int rv = mirrored_read(&file, &nodemeta_format, disk, e);

	if (rv)
		return rv;
	if (file.best < 0)
		return file.status[0] == ERR_NOT_FOUND && file.status[1] == ERR_NOT_FOUND ?
			       err_set(e, ERR_NOT_FOUND, "node.meta does not exist") :
			       err_set(e, ERR_CORRUPT, "no valid copy of node.meta exists");
	AZ(nodemeta_decode(m, mirrored_contents(&file), NODEMETA_SIZE, e));
	return 0;
}

int nodemeta_open(struct disk *disk, struct nodemeta *m, struct rand *rand, bool *created,
		  struct err *e)
{
	struct nodemeta stored;
	struct mirrored_file file;
	bool has_data;
	int rv;

	*created = false;
	rv = mirrored_read(&file, &nodemeta_format, disk, e);
	if (rv)
		return rv;
	if (file.best < 0) {
		rv = nodemeta_has_data(disk, &has_data, e);
		if (rv)
			return rv;
		/* The second copy is written after the first is durable. If there is neither a
		 * second copy nor data, the directory is new or its initialization was
		 * interrupted. */
		if (has_data || file.status[1] != ERR_NOT_FOUND)
			return err_set(e, ERR_CORRUPT,
				       "node.meta is %s, but the data directory has been used "
				       "before; nothing was changed",
				       file.status[0] == ERR_NOT_FOUND ? "missing" : "corrupt");
		rand_fill(rand, m->disk_id, sizeof m->disk_id);
		*created = true;
		return nodemeta_save(disk, m, e);
	}
	AZ(nodemeta_decode(&stored, mirrored_contents(&file), NODEMETA_SIZE, e));
	if (stored.node_id != m->node_id)
		return err_set(e, ERR_CONFIG,
			       "the data directory belongs to node %" PRIu64
			       ", but node.id is %" PRIu64,
			       stored.node_id, m->node_id);
	if (memcmp(stored.cluster_id, m->cluster_id, 16))
		return err_set(e, ERR_CONFIG,
			       "the data directory belongs to another cluster; check "
			       "node.cluster");
	*m = stored;
	return mirrored_repair(&file, e);
}

/* Reads, writes and repairs the small files, such as node.meta, that a node stores in two
 * copies. */
#include "log/mirrored_file.h"
#include "base/assert.h"
#include "base/bytes.h"

#include <string.h>

/* Returns the size of valid contents. */
static size_t size_of(const struct mirrored_format *format, const uint8_t *bytes)
{
	return format->size ? format->size : get_u32(bytes + 12);
}

static int read_copy(struct mirrored_file *file, int i, uint64_t *seq, struct err *e)
{
	const struct disk_ops *ops = file->disk->ops;
	const struct mirrored_format *format = file->format;
	struct disk_file *f;
	size_t n_read;
	int rv = ops->open(file->disk, format->names[i], DISK_READ, &f, e);

	if (rv)
		return rv;
	/* Read one extra byte to detect an oversized file. */
	rv = ops->pread(f, file->bytes[i], (format->size ? format->size : MIRRORED_SIZE_MAX) + 1, 0,
			&n_read, e);
	ops->close(f);
	if (rv)
		return rv;
	rv = format->validate(file->bytes[i], n_read, seq, e);
	return rv ? err_wrap(e, "%s", format->names[i]) : 0;
}

static int write_copy(const struct mirrored_format *format, struct disk *d, int i,
		      const uint8_t *bytes, struct err *e)
{
	struct iovec iov = { (void *)(uintptr_t)bytes, size_of(format, bytes) };
	struct disk_file *f;
	uint64_t size;
	int rv = d->ops->open(d, format->names[i], DISK_WRITE | DISK_CREATE, &f, e);

	if (rv)
		return rv;
	/* An oversized file would remain invalid after being overwritten in place. */
	rv = d->ops->size(f, &size, e);
	if (!rv && size > iov.iov_len)
		rv = d->ops->truncate(f, iov.iov_len, e);
	if (!rv)
		rv = d->ops->pwritev(f, &iov, 1, 0, e);
	if (!rv)
		rv = d->ops->fdatasync(f, e);
	d->ops->close(f);
	return rv ? rv : d->ops->fsync_dir(d, "", e);
}

int mirrored_read(struct mirrored_file *file, const struct mirrored_format *format, struct disk *d,
		  struct err *e)
{
	uint64_t seq[2] = { 0, 0 };
	int i;

	AN(format->size <= MIRRORED_SIZE_MAX);
	file->format = format;
	file->disk = d;
	for (i = 0; i < 2; i++) {
		file->status[i] = read_copy(file, i, &seq[i], e);
		if (file->status[i] == ERR_VERSION || file->status[i] == ERR_IO ||
		    file->status[i] == ERR_PERM)
			return file->status[i];
	}
	if (file->status[0] && file->status[1])
		file->best = -1;
	else
		file->best = file->status[0] || (!file->status[1] && seq[1] > seq[0]);
	return 0;
}

const uint8_t *mirrored_contents(const struct mirrored_file *file)
{
	AN(file->best >= 0);
	return file->bytes[file->best];
}

int mirrored_repair(const struct mirrored_file *file, struct err *e)
{
	const uint8_t *best = mirrored_contents(file);
	int other = !file->best;

	if (!file->status[other] && !memcmp(file->bytes[other], best, size_of(file->format, best)))
		return 0;
	return write_copy(file->format, file->disk, other, best, e);
}

bool mirrored_is_intact(const struct mirrored_format *format, struct disk *d, bool required,
			struct err *e)
{
	struct mirrored_file file;
	int i;

	if (mirrored_read(&file, format, d, e))
		return false;
	if (!required && file.status[0] == ERR_NOT_FOUND && file.status[1] == ERR_NOT_FOUND)
		return true;
	for (i = 0; i < 2; i++)
		if (file.status[i]) {
			err_set(e, file.status[i], "%s: %s", format->names[i],
				file.status[i] == ERR_NOT_FOUND ? "missing" : "corrupt");
			return false;
		}
	if (memcmp(file.bytes[0], file.bytes[1], size_of(format, file.bytes[0]))) {
		err_set(e, ERR_CORRUPT, "%s and %s differ", format->names[0], format->names[1]);
		return false;
	}
	return true;
}

int mirrored_write(const struct mirrored_format *format, struct disk *d, const uint8_t *bytes,
		   struct err *e)
{
	int rv = write_copy(format, d, 0, bytes, e);

	return rv ? rv : write_copy(format, d, 1, bytes, e);
}

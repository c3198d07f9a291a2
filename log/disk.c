/* The storage layer's file operations that are composed from struct disk_ops. */
#include "log/disk.h"

int disk_replace_file(struct disk *d, const char *name, const char *temporary, void *bytes,
		      size_t len, struct err *e)
{
	struct iovec iov = { bytes, len };
	struct disk_file *f;
	int rv = d->ops->open(d, temporary, DISK_WRITE | DISK_CREATE, &f, e);

	if (rv)
		return rv;
	rv = d->ops->truncate(f, 0, e);
	if (!rv)
		rv = d->ops->pwritev(f, &iov, 1, 0, e);
	if (!rv)
		rv = d->ops->fdatasync(f, e);
	d->ops->close(f);
	if (!rv)
		rv = d->ops->rename(d, temporary, name, e);
	return rv ? rv : d->ops->fsync_dir(d, "", e);
}

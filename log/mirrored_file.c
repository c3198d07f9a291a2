#include "log/mirrored_file.h"
#include "base/assert.h"

#include <string.h>

static int read_copy(struct twin *t, int i, uint64_t *seq, struct err *e)
{
	const struct disk_ops *ops = t->disk->ops;
	const struct twin_kind *k = t->kind;
	struct disk_file *f;
	size_t got;
	int rv = ops->open(t->disk, k->names[i], DISK_READ, &f, e);

	if (rv)
		return rv;
	/* One byte more, so that a longer file is seen to be one. */
	rv = ops->pread(f, t->bytes[i], k->size + 1, 0, &got, e);
	ops->close(f);
	if (rv)
		return rv;
	rv = k->look(t->bytes[i], got, seq, e);
	return rv ? err_wrap(e, "%s", k->names[i]) : 0;
}

static int write_copy(const struct twin_kind *k, struct disk *d, int i, const uint8_t *bytes,
		      struct err *e)
{
	struct iovec iov = { (void *)(uintptr_t)bytes, k->size };
	struct disk_file *f;
	uint64_t size;
	int rv = d->ops->open(d, k->names[i], DISK_WRITE | DISK_CREATE, &f, e);

	if (rv)
		return rv;
	/* In place; what is longer than it ought to be would stay bad. */
	rv = d->ops->size(f, &size, e);
	if (!rv && size > k->size)
		rv = d->ops->truncate(f, k->size, e);
	if (!rv)
		rv = d->ops->pwritev(f, &iov, 1, 0, e);
	if (!rv)
		rv = d->ops->fdatasync(f, e);
	d->ops->close(f);
	return rv ? rv : d->ops->fsync_dir(d, "", e);
}

int twin_read(struct twin *t, const struct twin_kind *k, struct disk *d, struct err *e)
{
	uint64_t seq[2] = { 0, 0 };
	int i;

	AN(k->size <= TWIN_SIZE_MAX);
	t->kind = k;
	t->disk = d;
	for (i = 0; i < 2; i++) {
		t->status[i] = read_copy(t, i, &seq[i], e);
		if (t->status[i] == ERR_VERSION || t->status[i] == ERR_IO ||
		    t->status[i] == ERR_PERM)
			return t->status[i];
	}
	if (t->status[0] && t->status[1])
		t->best = -1;
	else
		t->best = t->status[0] || (!t->status[1] && seq[1] > seq[0]);
	return 0;
}

const uint8_t *twin_best(const struct twin *t)
{
	AN(t->best >= 0);
	return t->bytes[t->best];
}

int twin_mend(const struct twin *t, struct err *e)
{
	const uint8_t *best = twin_best(t);
	int other = !t->best;

	if (!t->status[other] && !memcmp(t->bytes[other], best, t->kind->size))
		return 0;
	return write_copy(t->kind, t->disk, other, best, e);
}

bool twin_whole(const struct twin_kind *k, struct disk *d, bool there, struct err *why)
{
	struct twin t;
	int i;

	if (twin_read(&t, k, d, why))
		return false;
	if (!there && t.status[0] == ERR_NOT_FOUND && t.status[1] == ERR_NOT_FOUND)
		return true;
	for (i = 0; i < 2; i++)
		if (t.status[i]) {
			err_set(why, t.status[i], "%s: %s", k->names[i],
				t.status[i] == ERR_NOT_FOUND ? "missing" : "damaged");
			return false;
		}
	if (memcmp(t.bytes[0], t.bytes[1], k->size)) {
		err_set(why, ERR_DAMAGED, "%s and %s differ", k->names[0], k->names[1]);
		return false;
	}
	return true;
}

int twin_write(const struct twin_kind *k, struct disk *d, const uint8_t *bytes, struct err *e)
{
	int rv = write_copy(k, d, 0, bytes, e);

	return rv ? rv : write_copy(k, d, 1, bytes, e);
}

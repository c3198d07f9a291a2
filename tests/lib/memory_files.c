/* The files of attachments in memory. See memory_files.h. */
#include "tests/lib/memory_files.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/minmax.h"

#include <stdlib.h>
#include <string.h>

static struct memory_files *files_of(struct runtime_host *h)
{
	return ((struct memory_host *)h)->files;
}

static int begin_change(struct runtime_host *h, struct err *e)
{
	struct memory_files *m = files_of(h);

	return !m->on_change || m->on_change(m->arg) ? 0 :
						       err_set(e, ERR_IO, "the disk has failed");
}

uint64_t memory_files_used(const struct memory_files *m)
{
	uint64_t used = 0;

	MAP_FOREACH(slot, &m->files)
		used += ((const struct memory_file *)slot->val)->data.len;
	return used;
}

static void get_space(struct runtime_host *h, uint64_t *capacity, uint64_t *available)
{
	*capacity = files_of(h)->capacity ? files_of(h)->capacity : 64ull << 30;
	*available = *capacity - min_u64(*capacity, memory_files_used(files_of(h)));
}

static int open_file(struct runtime_host *h, uint64_t name, bool write, void **file, struct err *e)
{
	*file = map_get(&files_of(h)->files, name);
	if (*file)
		return 0;
	if (!write)
		return err_set(e, ERR_NOT_FOUND, "no such file");
	if (begin_change(h, e))
		return ERR_IO;
	*file = xcalloc(1, sizeof(struct memory_file));
	map_put(&files_of(h)->files, name, *file);
	return 0;
}

static int get_size(struct runtime_host *h, void *file, uint64_t *size, struct err *e)
{
	(void)h;
	(void)e;
	*size = ((const struct memory_file *)file)->data.len;
	return 0;
}

static int read_file(struct runtime_host *h, void *file, uint64_t at, void *p, size_t n,
		     struct err *e)
{
	const struct memory_file *f = file;

	(void)h;
	if (at + n > f->data.len)
		return err_set(e, ERR_CORRUPT, "the file is too short");
	memcpy(p, f->data.data + at, n);
	return 0;
}

/* The library only appends. */
static int write_file(struct runtime_host *h, void *file, uint64_t at, const void *p, size_t n,
		      struct err *e)
{
	struct memory_file *f = file;
	uint64_t capacity, available;

	if (begin_change(h, e))
		return ERR_IO;
	AN(at == f->data.len);
	get_space(h, &capacity, &available);
	if (n > available)
		return err_set(e, ERR_NOSPACE, "the disk is full");
	buf_put(&f->data, p, n);
	return 0;
}

static int clear_file(struct runtime_host *h, void *file, struct err *e)
{
	struct memory_file *f = file;

	if (begin_change(h, e))
		return ERR_IO;
	f->data.len = f->synced = 0;
	return 0;
}

static int sync_file(struct runtime_host *h, void *file, struct err *e)
{
	struct memory_file *f = file;

	if (begin_change(h, e))
		return ERR_IO;
	f->synced = f->data.len;
	return 0;
}

static void close_file(struct runtime_host *h, void *file)
{
	(void)h;
	(void)file;
}

static void free_file(struct memory_file *f)
{
	if (f)
		buf_release(&f->data);
	free(f);
}

static int remove_file(struct runtime_host *h, uint64_t name, struct err *e)
{
	if (begin_change(h, e))
		return ERR_IO;
	free_file(map_del(&files_of(h)->files, name));
	return 0;
}

struct attachment_host_ops memory_files_ops(void)
{
	return (struct attachment_host_ops){ .open = open_file,
					     .size = get_size,
					     .read = read_file,
					     .write = write_file,
					     .clear = clear_file,
					     .sync = sync_file,
					     .close = close_file,
					     .remove = remove_file,
					     .space = get_space };
}

void memory_files_lose_power(struct memory_files *m)
{
	MAP_FOREACH(slot, &m->files) {
		struct memory_file *f = slot->val;

		f->data.len = f->synced;
	}
}

void memory_files_release(struct memory_files *m)
{
	MAP_FOREACH(slot, &m->files)
		free_file(slot->val);
	map_release(&m->files);
}

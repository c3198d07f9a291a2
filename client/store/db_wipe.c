/* A layer over SQLite's file system interface that zeroes the unallocated area of each b-tree page
 * on its way into the database file (https://sqlite.org/fileformat2.html#b_tree_pages).
 *
 * secure_delete overwrites a row where it is deleted. However, when SQLite rebalances pages, it can
 * leave a copy of a live row in that area, and the copy would outlast the row's deletion. */
#include "base/alloc.h"
#include "client/store/db_impl.h"

#include <stdio.h>
#include <stdlib.h>

enum { INTERIOR_INDEX = 2, INTERIOR_TABLE = 5, LEAF_INDEX = 10, LEAF_TABLE = 13 };

/* Follows the underlying implementation's state in each file object. */
struct wiping_methods {
	sqlite3_io_methods methods;
	const sqlite3_io_methods *underlying;
};

static size_t get_be16(const uint8_t *p)
{
	return (size_t)p[0] << 8 | p[1];
}

static int write_page(sqlite3_file *f, const void *data, int n, sqlite3_int64 offset)
{
	const sqlite3_io_methods *underlying =
		((const struct wiping_methods *)f->pMethods)->underlying;
	const uint8_t *page = data;
	bool leaf = page[0] == LEAF_INDEX || page[0] == LEAF_TABLE;
	size_t start, end;
	uint8_t *copy;
	int result;

	/* Other pages start with a page number, whose first byte DB_PAGES_MAX keeps below 2, or
	 * with the file header. */
	if (!leaf && page[0] != INTERIOR_INDEX && page[0] != INTERIOR_TABLE)
		return underlying->xWrite(f, data, n, offset);
	start = (leaf ? 8u : 12u) + 2u * get_be16(page + 3); /* the end of the cell pointers */
	end = get_be16(page + 5);			     /* the start of the cells */
	copy = memcpy(xmalloc((size_t)n), page, (size_t)n);
	if (start < end && end <= (size_t)n)
		memset(copy + start, 0, end - start);
	result = underlying->xWrite(f, copy, n, offset);
	free(copy);
	return result;
}

static size_t methods_offset(const sqlite3_vfs *underlying)
{
	return ((size_t)underlying->szOsFile + 7) & ~(size_t)7;
}

static int open_file(sqlite3_vfs *vfs, const char *path, sqlite3_file *f, int flags, int *out_flags)
{
	sqlite3_vfs *underlying = ((struct wiping_vfs *)vfs)->underlying;
	struct wiping_methods *w = (void *)((char *)f + methods_offset(underlying));
	int result = underlying->xOpen(underlying, path, f, flags, out_flags);

	if (result == SQLITE_OK && flags & SQLITE_OPEN_MAIN_DB) {
		*w = (struct wiping_methods){ *f->pMethods, f->pMethods };
		w->methods.xWrite = write_page;
		f->pMethods = &w->methods;
	}
	return result;
}

void wiping_vfs_register(struct wiping_vfs *w)
{
	w->underlying = sqlite3_vfs_find(NULL);
	snprintf(w->name, sizeof w->name, "quipu-%p", (void *)w);
	w->vfs = *w->underlying;
	w->vfs.zName = w->name;
	w->vfs.szOsFile = (int)(methods_offset(w->underlying) + sizeof(struct wiping_methods));
	w->vfs.xOpen = open_file;
	sqlite3_vfs_register(&w->vfs, 0);
}

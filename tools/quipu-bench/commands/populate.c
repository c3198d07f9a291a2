/* `quipu-bench populate`: creates offline accounts, and saves their IDs in host byte order for
 * `publish --recipients`. */
#include "base/alloc.h"
#include "tools/quipu-bench/bench.h"

#include <errno.h>
#include <stdlib.h>

#define ACCOUNTS_DEFAULT 1000
#define BATCH 250000

static int populate(const struct options *o, size_t total, struct err *e)
{
	FILE *file = fopen(o->file, "we");
	struct user *users;
	size_t done, n, i;
	int rv = 0;

	if (!file)
		return err_errno(e, errno, "cannot create %s", o->file);
	users = xcalloc(BATCH, sizeof *users);
	for (done = 0; done < total && !rv; done += n) {
		log_progress(o, "populate: %zu of %zu accounts", done, total);
		n = total - done < BATCH ? total - done : BATCH;
		rv = users_create_offline(o, users, n, e);
		for (i = 0; i < n && !rv; i++)
			if (fwrite(&users[i].account, sizeof users[i].account, 1, file) != 1)
				rv = err_errno(e, errno, "cannot write %s", o->file);
	}
	free(users);
	if (fclose(file) && !rv)
		rv = err_errno(e, errno, "cannot write %s", o->file);
	return rv;
}

int bench_populate(const struct options *o)
{
	unsigned total = o->devices ? o->devices : ACCOUNTS_DEFAULT;
	uint64_t begin_us = bench_now_us();
	struct err e = { 0 };
	struct report r;

	report_init(&r, o, "populate");
	report_u64(&r, "accounts", total);
	if (populate(o, total, &e))
		report_fail(&r, "%s", e.msg);
	else
		report_real(&r, "accounts_per_s", total / seconds_since(begin_us));
	return report_end(&r);
}

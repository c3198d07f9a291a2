/* Reads the CPU affinity and the CFS bandwidth limit. See cgroups(7). */
#include "base/os/cpu_count.h"
#include "base/alloc.h"
#include "base/minmax.h"

#include <limits.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static FILE *open_in(const char *dir, const char *name)
{
	char *path = xasprintf("%s/%s", dir, name);
	FILE *f = fopen(path, "re");

	free(path);
	return f;
}

/* Returns the number in a column of a one-line file, or 0 if there is none. */
static long long read_number(const char *dir, const char *name, unsigned column)
{
	FILE *f = open_in(dir, name);
	char line[64], *p = f ? fgets(line, sizeof line, f) : NULL;
	long long value = 0;

	for (unsigned i = 0; p && i <= column; i++)
		value = strtoll(p, &p, 10);
	if (f)
		fclose(f);
	return value;
}

/* Without a limit, the quota is "max" in version 2 and -1 in version 1. */
static uint64_t quota_of(const char *dir)
{
	long long quota = read_number(dir, "cpu.max", 0), period = read_number(dir, "cpu.max", 1);

	if (!quota) {
		quota = read_number(dir, "cpu.cfs_quota_us", 0);
		period = read_number(dir, "cpu.cfs_period_us", 0);
	}
	return quota > 0 && period > 0 ? max_u64((uint64_t)(quota / period), 1) : UINT_MAX;
}

unsigned cpu_quota(const char *root)
{
	FILE *f = open_in(root, "proc/self/cgroup");
	char line[PATH_MAX];
	uint64_t cpus = UINT_MAX;

	if (!f)
		return UINT_MAX;
	/* A line is ID:CONTROLLERS:PATH, and CONTROLLERS is also the name of the mount point. */
	while (fgets(line, sizeof line, f)) {
		char *controllers = strchr(line, ':');
		char *path = controllers ? strchr(++controllers, ':') : NULL;

		if (!path)
			continue;
		*path++ = 0;
		for (char *end = path + strcspn(path, "\n"); end; end = strrchr(path, '/')) {
			char *dir;

			*end = 0;
			dir = xasprintf("%s/sys/fs/cgroup/%s%s", root, controllers, path);
			cpus = min_u64(cpus, quota_of(dir));
			free(dir);
		}
	}
	fclose(f);
	return (unsigned)cpus;
}

unsigned cpu_count(void)
{
	cpu_set_t set;
	long cpus = sched_getaffinity(0, sizeof set, &set) ? sysconf(_SC_NPROCESSORS_ONLN) :
							     CPU_COUNT(&set);

	return (unsigned)min_u64(cpus > 0 ? (uint64_t)cpus : 1, cpu_quota(""));
}

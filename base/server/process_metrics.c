/* Reads the resource usage of this process from getrusage(2) and proc(5). */
#include "base/server/metric.h"
#include "base/server/process_metrics.h"

#include <dirent.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#define RUSAGE_BLOCK 512 /* bytes per unit of ru_inblock */

static uint64_t count_descriptors(void)
{
	struct stat st;
	uint64_t entries = 0;
	DIR *dir;

	/* Linux 6.2 and later report the count as the size, which saves listing all connections. */
	if (stat("/proc/self/fd", &st) == 0 && st.st_size > 0)
		return (uint64_t)st.st_size;
	dir = opendir("/proc/self/fd");
	if (!dir)
		return 0;
	for (const struct dirent *entry; (entry = readdir(dir));)
		entries += entry->d_name[0] != '.';
	closedir(dir);
	return entries ? entries - 1 : 0; /* without the descriptor of `dir` */
}

static void update_memory(void)
{
	uint64_t page = (uint64_t)sysconf(_SC_PAGESIZE);
	FILE *f = fopen("/proc/self/statm", "re");
	char line[128], *rest;

	if (!f)
		return;
	if (fgets(line, sizeof line, f)) {
		metric_set(M_PROCESS_VIRTUAL, strtoull(line, &rest, 10) * page);
		metric_set(M_PROCESS_RESIDENT, strtoull(rest, NULL, 10) * page);
	}
	fclose(f);
}

static uint64_t microseconds(struct timeval t)
{
	return (uint64_t)t.tv_sec * 1000000 + (uint64_t)t.tv_usec;
}

uint64_t process_thread_cpu_us(void)
{
	struct timespec t = { 0 };

	clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t);
	return (uint64_t)t.tv_sec * 1000000 + (uint64_t)t.tv_nsec / 1000;
}

void process_metrics_update(uint64_t start_s)
{
	struct rusage usage;
	struct rlimit limit;

	if (getrusage(RUSAGE_SELF, &usage) == 0) {
		metric_set(M_PROCESS_CPU,
			   microseconds(usage.ru_utime) + microseconds(usage.ru_stime));
		metric_set(M_PAGE_CACHE_MISS_BYTES, (uint64_t)usage.ru_inblock * RUSAGE_BLOCK);
	}
	if (gettid() == getpid())
		metric_set(M_MAIN_LOOP_CPU, process_thread_cpu_us());
	if (getrlimit(RLIMIT_NOFILE, &limit) == 0)
		metric_set(M_PROCESS_MAX_FDS, limit.rlim_cur);
	metric_set(M_PROCESS_OPEN_FDS, count_descriptors());
	metric_set(M_PROCESS_START, start_s);
	update_memory();
}

/* Determines how many CPUs the process can keep busy. */
#ifndef QUIPU_BASE_OS_CPU_COUNT_H
#define QUIPU_BASE_OS_CPU_COUNT_H

/* Returns the smaller of the number of CPUs in the affinity mask and cpu_quota(""). */
unsigned cpu_count(void);

/* Returns the tightest CPU quota of the process's cgroup (v1 or v2) and its ancestors, in whole
 * CPUs and at least 1, or UINT_MAX if there is none. It reads /proc and /sys below `root`. */
unsigned cpu_quota(const char *root);

#endif

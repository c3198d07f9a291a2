/* Tests the reading of cgroup CPU quotas, on imitations of /proc and /sys. */
#include "base/alloc.h"
#include "base/os/cpu_count.h"

#include <limits.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

/* Runs a shell script in the imitation of /sys/fs/cgroup, and returns the resulting quota. */
static unsigned quota_after(const char *cgroups, const char *script)
{
	char root[] = "/tmp/quipu-cgroup-XXXXXX", *command;
	unsigned cpus;

	assert_non_null(mkdtemp(root));
	command = xasprintf(
		"cd %s && mkdir -p proc/self sys/fs/cgroup && echo '%s' >proc/self/cgroup && "
		"cd sys/fs/cgroup && %s",
		root, cgroups, script);
	assert_int_equal(system(command), 0);
	free(command);
	cpus = cpu_quota(root);
	command = xasprintf("rm -r %s", root);
	assert_int_equal(system(command), 0);
	free(command);
	return cpus;
}

static void version_2_uses_the_tightest_ancestor(void **state)
{
	(void)state;
	assert_int_equal(quota_after("0::/", "echo max 100000 >cpu.max"), UINT_MAX);
	assert_int_equal(quota_after("0::/", "echo 50000 100000 >cpu.max"), 1);
	assert_int_equal(
		quota_after("0::/a/b",
			    "mkdir -p a/b; echo 350 100 >a/cpu.max; echo 800 100 >a/b/cpu.max"),
		3);
}

static void version_1_finds_the_quota_of_a_container(void **state)
{
	(void)state;
	assert_int_equal(quota_after("5:memory:/x\n4:cpu,cpuacct:/docker/x",
				     "mkdir cpu,cpuacct; cd cpu*; echo 200 >cpu.cfs_quota_us; "
				     "echo 100 >cpu.cfs_period_us"),
			 2);
	assert_int_equal(quota_after("4:cpu:/", "mkdir cpu; cd cpu; echo -1 >cpu.cfs_quota_us; "
						"echo 100 >cpu.cfs_period_us"),
			 UINT_MAX);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(version_2_uses_the_tightest_ancestor),
		cmocka_unit_test(version_1_finds_the_quota_of_a_container),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}

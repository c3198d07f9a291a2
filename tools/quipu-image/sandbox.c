/* Confines the process with resource limits, Landlock and seccomp. See sandbox.h. */
#include "tools/quipu-image/sandbox.h"

#include <dirent.h>
#include <errno.h>
#include <sched.h>
#include <seccomp.h>
#include <stddef.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

#if defined(__SANITIZE_ADDRESS__) || defined(__SANITIZE_THREAD__)
#define SANITIZED true /* shadow memory needs terabytes of address space */
#else
#define SANITIZED false
#endif

/* ---- Resource limits --------------------------------------------------------------------- */

/* An inherited limit that is already lower stays in place, because raising it needs privileges. */
static int set_limit(unsigned resource, rlim_t n, rlim_t hard, struct err *e)
{
	struct rlimit l = { n, hard };

	getrlimit((__rlimit_resource_t)resource, &l);
	l.rlim_cur = l.rlim_cur < n ? l.rlim_cur : n;
	l.rlim_max = l.rlim_max < hard ? l.rlim_max : hard;
	return setrlimit((__rlimit_resource_t)resource, &l) ?
		       err_errno(e, errno, "cannot set resource limit %u", resource) :
		       0;
}

static int apply_limits(const struct sandbox_limits *l, struct err *e)
{
	int rv = SANITIZED ? 0 : set_limit(RLIMIT_AS, SANDBOX_MEMORY, SANDBOX_MEMORY, e);

	/* The soft limit raises SIGXCPU, from which the parent can identify the cause. */
	if (!rv)
		rv = set_limit(RLIMIT_CPU, l->cpu_s, l->cpu_s + 1, e);
	if (!rv)
		rv = set_limit(RLIMIT_FSIZE, l->file, l->file, e);
	if (!rv)
		rv = set_limit(RLIMIT_CORE, 0, 0, e);
	/* Descriptors that are already open remain usable. */
	return rv ? rv : set_limit(RLIMIT_NOFILE, 0, 0, e);
}

/* ---- Landlock ---------------------------------------------------------------------------- */

/* The current layout of struct landlock_ruleset_attr. Older headers have only the first field. */
struct ruleset {
	uint64_t fs, net, scoped;
};

/* Returns a ruleset that denies every access right known to this Landlock ABI version. */
static struct ruleset deny_all_ruleset(int version)
{
	static const unsigned fs_rights[] = { 13, 14, 15, 15, 16 };
	unsigned last = sizeof fs_rights / sizeof fs_rights[0];
	unsigned v = (unsigned)version < last ? (unsigned)version : last;

	return (struct ruleset){ .fs = (1u << fs_rights[v - 1]) - 1,
				 .net = version >= 4 ? 3 : 0,	   /* bind, connect */
				 .scoped = version >= 6 ? 3 : 0 }; /* sockets, signals */
}

static int apply_landlock(int *version, struct err *e)
{
	struct ruleset all;
	long fd = syscall(SYS_landlock_create_ruleset, NULL, 0, 1u /* query the ABI version */);

	*version = fd > 0 ? (int)fd : 0;
	if (!*version)
		return err_set(e, ERR_UNAVAILABLE,
			       "cannot enter the sandbox: the kernel does not support Landlock");
	all = deny_all_ruleset(*version);
	fd = syscall(SYS_landlock_create_ruleset, &all, sizeof all, 0u);
	if (fd < 0 || syscall(SYS_landlock_restrict_self, (int)fd, 0u))
		return err_errno(e, errno, "cannot apply the Landlock ruleset (ABI version %d)",
				 *version);
	close((int)fd);
	return 0;
}

/* ---- seccomp ----------------------------------------------------------------------------- */

#define CALL(name) SCMP_SYS(name)

/* System calls for memory, threads, clocks, I/O on open descriptors, and exiting. */
static const int allowed[] = {
	CALL(read),	     CALL(write),	   CALL(writev),
	CALL(lseek),	     CALL(fstat),	   CALL(close),
	CALL(munmap),	     CALL(mremap),	   CALL(madvise),
	CALL(brk),	     CALL(futex),	   CALL(set_robust_list),
	CALL(rseq),	     CALL(sched_yield),	   CALL(sched_getaffinity),
	CALL(gettid),	     CALL(getpid),	   CALL(getrandom),
	CALL(clock_gettime), CALL(clock_getres),   CALL(clock_nanosleep),
	CALL(gettimeofday),  CALL(getrusage),	   CALL(sysinfo),
	CALL(rt_sigaction),  CALL(rt_sigprocmask), CALL(rt_sigreturn),
	CALL(sigaltstack),   CALL(exit),	   CALL(exit_group),
};

static int add_seccomp_rules(scmp_filter_ctx f)
{
	int rv = 0;
	size_t i;

	for (i = 0; !rv && i < sizeof allowed / sizeof allowed[0]; i++)
		rv = seccomp_rule_add(f, SCMP_ACT_ALLOW, allowed[i], 0);
	/* Forbid executable mappings. */
	if (!rv)
		rv = seccomp_rule_add(f, SCMP_ACT_ALLOW, CALL(mmap), 1,
				      SCMP_A2(SCMP_CMP_MASKED_EQ, PROT_EXEC, 0));
	if (!rv)
		rv = seccomp_rule_add(f, SCMP_ACT_ALLOW, CALL(mprotect), 1,
				      SCMP_A2(SCMP_CMP_MASKED_EQ, PROT_EXEC, 0));
	/* Allow new threads but not new processes. A filter cannot inspect the flags of clone3, so
	 * it fails with ENOSYS, and the C library falls back to clone. */
	if (!rv)
		rv = seccomp_rule_add(f, SCMP_ACT_ALLOW, CALL(clone), 1,
				      SCMP_A0(SCMP_CMP_MASKED_EQ, CLONE_THREAD, CLONE_THREAD));
	if (!rv)
		rv = seccomp_rule_add(f, SCMP_ACT_ERRNO(ENOSYS), CALL(clone3), 0);
	/* Allow naming threads and reading resource limits. */
	if (!rv)
		rv = seccomp_rule_add(f, SCMP_ACT_ALLOW, CALL(prctl), 1,
				      SCMP_A0(SCMP_CMP_EQ, PR_SET_NAME));
	if (!rv)
		rv = seccomp_rule_add(f, SCMP_ACT_ALLOW, CALL(prlimit64), 1,
				      SCMP_A2(SCMP_CMP_EQ, 0));
	/* Allow abort(), which signals this process. */
	return rv ? rv :
		    seccomp_rule_add(f, SCMP_ACT_ALLOW, CALL(tgkill), 1,
				     SCMP_A0(SCMP_CMP_EQ, (scmp_datum_t)getpid()));
}

static int apply_seccomp(struct err *e)
{
	scmp_filter_ctx f = seccomp_init(SCMP_ACT_ERRNO(EPERM));
	int rv = f ? add_seccomp_rules(f) : -ENOMEM;

	if (!rv)
		rv = seccomp_load(f);
	seccomp_release(f);
	return rv ? err_set(e, ERR_UNAVAILABLE, "cannot load the seccomp filter: error %d", rv) : 0;
}

/* ---- Entering the sandbox ---------------------------------------------------------------- */

static bool is_single_threaded(void)
{
	DIR *d = opendir("/proc/self/task");
	unsigned n = 0;

	if (!d)
		return false;
	while (readdir(d))
		n++;
	closedir(d);
	return n == 3; /* one thread, plus "." and ".." */
}

int sandbox_enter(struct sandbox *s, unsigned layers, const struct sandbox_limits *l, struct err *e)
{
	struct err cause;
	int rv = 0;

	*s = (struct sandbox){ 0 };
	if (!SANITIZED && !is_single_threaded())
		return err_set(e, ERR_UNAVAILABLE,
			       "cannot enter the sandbox: the process already has several threads");
	if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) || prctl(PR_SET_DUMPABLE, 0))
		return err_errno(e, errno, "cannot set no_new_privs or disable core dumps");
	if (layers & SANDBOX_LANDLOCK && !apply_landlock(&s->landlock, &cause))
		s->layers |= SANDBOX_LANDLOCK;
	else if (layers & SANDBOX_LANDLOCK)
		rv = err_set(e, cause.code, "%s", cause.msg);
	if (layers & SANDBOX_LIMITS && !apply_limits(l, &cause))
		s->layers |= SANDBOX_LIMITS;
	else if (layers & SANDBOX_LIMITS)
		rv = err_set(e, cause.code, "%s", cause.msg);
	if (layers & SANDBOX_SECCOMP && !apply_seccomp(&cause))
		s->layers |= SANDBOX_SECCOMP;
	else if (layers & SANDBOX_SECCOMP)
		rv = err_set(e, cause.code, "%s", cause.msg);
	return rv;
}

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
#define SANITIZED true /* their shadows are terabytes of address space */
#else
#define SANITIZED false
#endif

/* ---- limits ------------------------------------------------------------------------ */

static int limit(unsigned what, rlim_t n, rlim_t hard, struct err *e)
{
	const struct rlimit l = { n, hard };

	return setrlimit((__rlimit_resource_t)what, &l) ?
		       err_errno(e, errno, "limit %u of resources", what) :
		       0;
}

static int limits(const struct sandbox_limits *l, struct err *e)
{
	int rv = SANITIZED ? 0 : limit(RLIMIT_AS, SANDBOX_MEMORY, SANDBOX_MEMORY, e);

	/* The soft one ends it by SIGXCPU, which says why. */
	if (!rv)
		rv = limit(RLIMIT_CPU, l->cpu_s, l->cpu_s + 1, e);
	if (!rv)
		rv = limit(RLIMIT_FSIZE, l->file, l->file, e);
	if (!rv)
		rv = limit(RLIMIT_CORE, 0, 0, e);
	/* Those that are open stay so. */
	return rv ? rv : limit(RLIMIT_NOFILE, 0, 0, e);
}

/* ---- landlock ------------------------------------------------------------------------- */

/* struct landlock_ruleset_attr of the newest kernel; older headers have the first. */
struct ruleset {
	uint64_t fs, net, scoped;
};

/* What each version can forbid, and we do: all of it. */
static struct ruleset everything(int version)
{
	static const unsigned fs_rights[] = { 13, 14, 15, 15, 16 };
	unsigned last = sizeof fs_rights / sizeof fs_rights[0];
	unsigned v = (unsigned)version < last ? (unsigned)version : last;

	return (struct ruleset){ .fs = (1u << fs_rights[v - 1]) - 1,
				 .net = version >= 4 ? 3 : 0,	   /* bind, connect */
				 .scoped = version >= 6 ? 3 : 0 }; /* sockets, signals */
}

static int landlock(int *version, struct err *e)
{
	struct ruleset all;
	long fd = syscall(SYS_landlock_create_ruleset, NULL, 0, 1u /* which version? */);

	*version = fd > 0 ? (int)fd : 0;
	if (!*version)
		return err_set(e, ERR_UNAVAILABLE, "the kernel has no Landlock");
	all = everything(*version);
	fd = syscall(SYS_landlock_create_ruleset, &all, sizeof all, 0u);
	if (fd < 0 || syscall(SYS_landlock_restrict_self, (int)fd, 0u))
		return err_errno(e, errno, "Landlock %d", *version);
	close((int)fd);
	return 0;
}

/* ---- seccomp --------------------------------------------------------------------------- */

#define CALL(name) SCMP_SYS(name)

/* Memory, threads, clocks, what is open already: and the end. */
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

static int rules(scmp_filter_ctx f)
{
	int rv = 0;
	size_t i;

	for (i = 0; !rv && i < sizeof allowed / sizeof allowed[0]; i++)
		rv = seccomp_rule_add(f, SCMP_ACT_ALLOW, allowed[i], 0);
	/* No new code. */
	if (!rv)
		rv = seccomp_rule_add(f, SCMP_ACT_ALLOW, CALL(mmap), 1,
				      SCMP_A2(SCMP_CMP_MASKED_EQ, PROT_EXEC, 0));
	if (!rv)
		rv = seccomp_rule_add(f, SCMP_ACT_ALLOW, CALL(mprotect), 1,
				      SCMP_A2(SCMP_CMP_MASKED_EQ, PROT_EXEC, 0));
	/* Threads, but no processes.  What clone3 is asked for cannot be seen from here;
	 * the C library takes clone where there is none. */
	if (!rv)
		rv = seccomp_rule_add(f, SCMP_ACT_ALLOW, CALL(clone), 1,
				      SCMP_A0(SCMP_CMP_MASKED_EQ, CLONE_THREAD, CLONE_THREAD));
	if (!rv)
		rv = seccomp_rule_add(f, SCMP_ACT_ERRNO(ENOSYS), CALL(clone3), 0);
	/* A thread may have a name, and limits may be looked at. */
	if (!rv)
		rv = seccomp_rule_add(f, SCMP_ACT_ALLOW, CALL(prctl), 1,
				      SCMP_A0(SCMP_CMP_EQ, PR_SET_NAME));
	if (!rv)
		rv = seccomp_rule_add(f, SCMP_ACT_ALLOW, CALL(prlimit64), 1,
				      SCMP_A2(SCMP_CMP_EQ, 0));
	/* abort() */
	return rv ? rv :
		    seccomp_rule_add(f, SCMP_ACT_ALLOW, CALL(tgkill), 1,
				     SCMP_A0(SCMP_CMP_EQ, (scmp_datum_t)getpid()));
}

static int seccomp(struct err *e)
{
	scmp_filter_ctx f = seccomp_init(SCMP_ACT_ERRNO(EPERM));
	int rv = f ? rules(f) : -ENOMEM;

	if (!rv)
		rv = seccomp_load(f);
	seccomp_release(f);
	return rv ? err_set(e, ERR_UNAVAILABLE, "the kernel has no seccomp filters (%d)", rv) : 0;
}

/* ---- all ----------------------------------------------------------------------------------- */

static bool alone(void)
{
	DIR *d = opendir("/proc/self/task");
	unsigned n = 0;

	if (!d)
		return false;
	while (readdir(d))
		n++;
	closedir(d);
	return n == 3; /* with . and .. */
}

int sandbox_enter(struct sandbox *s, unsigned parts, const struct sandbox_limits *l, struct err *e)
{
	struct err why;
	int rv = 0;

	*s = (struct sandbox){ 0 };
	if (!SANITIZED && !alone())
		return err_set(e, ERR_UNAVAILABLE, "threads were there before the sandbox");
	if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) || prctl(PR_SET_DUMPABLE, 0))
		return err_errno(e, errno, "no_new_privs");
	if (parts & SANDBOX_LANDLOCK && !landlock(&s->landlock, &why))
		s->parts |= SANDBOX_LANDLOCK;
	else if (parts & SANDBOX_LANDLOCK)
		rv = err_set(e, why.code, "%s", why.msg);
	if (parts & SANDBOX_LIMITS && !limits(l, &why))
		s->parts |= SANDBOX_LIMITS;
	else if (parts & SANDBOX_LIMITS)
		rv = err_set(e, why.code, "%s", why.msg);
	if (parts & SANDBOX_SECCOMP && !seccomp(&why))
		s->parts |= SANDBOX_SECCOMP;
	else if (parts & SANDBOX_SECCOMP)
		rv = err_set(e, why.code, "%s", why.msg);
	return rv;
}

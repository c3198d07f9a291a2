/* Recovers from a crash of LMDB on a shard's corrupt state by jumping out of the signal handler. */
#include "log/kv/fault_guard.h"

#include <fcntl.h>
#include <setjmp.h>
#include <signal.h>
#include <stddef.h>
#include <unistd.h>

static const int fault_signals[] = { SIGSEGV, SIGBUS, SIGFPE, SIGABRT };
static struct sigaction previous[NSIG];
static __thread sigjmp_buf *volatile resume; /* NULL outside of fault_guard_run() */
static __thread const char *volatile crash_marker;

void fault_guard_mark_crash(const char *path)
{
	crash_marker = path;
}

void fault_guard_escape(void)
{
	if (resume)
		siglongjmp(*resume, 1);
}

static void on_fault_signal(int number, siginfo_t *info, void *context)
{
	const int sent_by_process = info->si_code <= 0;

	if (resume && !sent_by_process) {
		/* Saving the mask in sigsetjmp() instead would cost a system call per run. */
		pthread_sigmask(SIG_SETMASK, &((ucontext_t *)context)->uc_sigmask, NULL);
		fault_guard_escape();
	}
	if (crash_marker && (!sent_by_process || info->si_pid == getpid()))
		close(open(crash_marker, O_WRONLY | O_CREAT | O_CLOEXEC, 0600));
	/* On return, the faulting instruction runs again and triggers the previous action. */
	sigaction(number, &previous[number], NULL);
	if (sent_by_process)
		raise(number);
}

void fault_guard_install(void)
{
	const struct sigaction action = { .sa_sigaction = on_fault_signal,
					  .sa_flags = SA_SIGINFO | SA_ONSTACK };

	for (size_t i = 0; i < sizeof fault_signals / sizeof fault_signals[0]; i++) {
		struct sigaction old;

		/* The exchange is atomic, so only one thread sees another handler. */
		sigaction(fault_signals[i], &action, &old);
		if (old.sa_sigaction != on_fault_signal)
			previous[fault_signals[i]] = old;
	}
}

int fault_guard_run(int (*fn)(void *arg), void *arg, int on_fault)
{
	sigjmp_buf target;
	int rv;

	if (sigsetjmp(target, 0)) {
		resume = NULL;
		return on_fault;
	}
	resume = &target;
	rv = fn(arg);
	resume = NULL;
	return rv;
}

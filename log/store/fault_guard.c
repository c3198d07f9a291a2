/* Recovers from faults in guarded code by jumping out of the signal handler. */
#include "log/store/fault_guard.h"

#include <pthread.h>
#include <setjmp.h>
#include <signal.h>
#include <stddef.h>

static const int fault_signals[] = { SIGSEGV, SIGBUS, SIGFPE };
static struct sigaction previous[NSIG];
static __thread sigjmp_buf *volatile resume; /* NULL outside of fault_guard_run() */

void fault_guard_escape(void)
{
	if (resume)
		siglongjmp(*resume, 1);
}

static void on_fault_signal(int number, siginfo_t *info, void *context)
{
	const int sent_by_process = info->si_code <= 0;

	(void)context;
	if (!sent_by_process)
		fault_guard_escape();
	/* On return, the faulting instruction runs again and triggers the previous action. */
	sigaction(number, &previous[number], NULL);
	if (sent_by_process)
		raise(number);
}

void fault_guard_install(void)
{
	static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
	/* SA_NODEFER leaves the signal unblocked, so the jump need not restore a signal mask. */
	const struct sigaction action = { .sa_sigaction = on_fault_signal,
					  .sa_flags = SA_SIGINFO | SA_NODEFER | SA_ONSTACK };

	pthread_mutex_lock(&lock);
	for (size_t i = 0; i < sizeof fault_signals / sizeof fault_signals[0]; i++) {
		struct sigaction old;

		sigaction(fault_signals[i], &action, &old);
		if (old.sa_sigaction != on_fault_signal)
			previous[fault_signals[i]] = old;
	}
	pthread_mutex_unlock(&lock);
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

/* Prepares the descriptors, umask and signals of a new process. See process.h. */
#include "base/os/process.h"

#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

static void reserve_standard_streams(void)
{
	int fd;

	/* Read-only, so that writing to a closed stream still reports an error. */
	for (fd = STDIN_FILENO; fd <= STDERR_FILENO; fd++)
		if (fcntl(fd, F_GETFD) < 0 && open("/dev/null", O_RDONLY) != fd) {
			perror("cannot open /dev/null in place of a closed standard stream");
			exit(1);
		}
}

static _Noreturn void supervise(pid_t child, const sigset_t *signals)
{
	siginfo_t info;
	int status;
	pid_t pid;

	for (;;) {
		if (sigwaitinfo(signals, &info) < 0)
			continue;
		/* The terminal sends its signals (SI_KERNEL) to the child too. */
		if (info.si_signo != SIGCHLD && info.si_code != SI_KERNEL)
			kill(child, info.si_signo);
		while ((pid = waitpid(-1, &status, WNOHANG)) > 0)
			if (pid == child)
				_exit(WIFEXITED(status) ? WEXITSTATUS(status) :
							  128 + WTERMSIG(status));
	}
}

/* PID 1 inherits orphans, and the kernel discards any signal for which it has no handler. A backup
 * in a container would ignore SIGTERM, and even abort() would not work. See pid_namespaces(7). */
static void fork_below_init(void)
{
	sigset_t all;
	pid_t child;

	sigfillset(&all);
	sigprocmask(SIG_SETMASK, &all, NULL);
	child = fork();
	if (child < 0) {
		perror("cannot start a child of process 1");
		exit(1);
	}
	if (child)
		supervise(child, &all);
}

void process_init(void)
{
	sigset_t none;

	reserve_standard_streams();
	umask(umask(0) & ~(mode_t)S_IRWXU);
	signal(SIGCHLD, SIG_DFL); /* waitpid() fails if it is ignored */
	signal(SIGXFSZ, SIG_IGN);
	if (getpid() == 1)
		fork_below_init();
	sigemptyset(&none);
	sigprocmask(SIG_SETMASK, &none, NULL);
}

/* Prepares the descriptors, environment, umask and signals of a new process. See process.h. */
#include "base/os/process.h"
#include "base/alloc.h"

#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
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

/* A value from a file, such as a Kubernetes Secret, often ends with a newline. */
static void trim_environment(void)
{
	static const char *const names[] = {
		"http_proxy",	 "HTTP_PROXY",	    "https_proxy",
		"HTTPS_PROXY",	 "all_proxy",	    "ALL_PROXY",
		"no_proxy",	 "NO_PROXY",	    "CURL_CA_BUNDLE",
		"SSL_CERT_FILE", "SSL_CERT_DIR",    "QUIPU_CONTEXT",
		"QUIPU_HOME",	 "QUIPU_NODE_DATA", "QUIPU_NODE_LOG_FORMAT",
	};

	for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
		char *value = getenv(names[i]);

		for (size_t n = value ? strlen(value) : 0; n && strchr("\r\n", value[n - 1]); n--)
			value[n - 1] = 0;
	}
}

[[noreturn]] static void supervise(pid_t child, const sigset_t *signals)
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
	trim_environment();
	umask(umask(0) & ~(mode_t)S_IRWXU);
	signal(SIGCHLD, SIG_DFL); /* waitpid() fails if it is ignored */
	signal(SIGXFSZ, SIG_IGN);
	if (getpid() == 1)
		fork_below_init();
	sigemptyset(&none);
	sigprocmask(SIG_SETMASK, &none, NULL);
}

static void *wait_for_mutex(void *mutex)
{
	pthread_mutex_lock(mutex);
	pthread_mutex_unlock(mutex);
	return NULL;
}

/* Several mechanisms limit threads, and count other processes too, so the only reliable check is
 * to try. */
int process_check_threads(unsigned needed, struct err *e)
{
	pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
	pthread_t *threads = xcalloc(needed, sizeof *threads);
	unsigned n = 0, i;

	pthread_mutex_lock(&mutex);
	while (n < needed && !pthread_create(&threads[n], NULL, wait_for_mutex, &mutex))
		n++;
	pthread_mutex_unlock(&mutex);
	for (i = 0; i < n; i++)
		pthread_join(threads[i], NULL);
	free(threads);
	if (n == needed)
		return 0;
	return err_set(
		e, ERR_CONFIG,
		"cannot start %u threads, only %u: raise the task limit (ulimit -u, "
		"TasksMax=, pids.max), or fit their stacks (ulimit -s) into the address space "
		"(ulimit -v)",
		needed, n);
}

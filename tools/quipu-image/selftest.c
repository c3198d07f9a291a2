/* Deeds of a burglar, each tried in a process of its own behind one part of the sandbox
 * (quipu-image --check). */
#include "tools/quipu-image/sandbox.h"

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <signal.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

static const struct sandbox_limits limits = SANDBOX_LIMITS_PICTURE;
static int before; /* a socket from before the sandbox */

static bool opened(int fd)
{
	return fd >= 0 && !close(fd);
}

static bool mapped(size_t n, int rights)
{
	void *p = mmap(NULL, n, rights, MAP_PRIVATE | MAP_ANONYMOUS, 0, 0);

	return p != MAP_FAILED && !munmap(p, n);
}

/* Each is true when it was done, or failed for another reason than a sandbox. */
static bool open_a_file(void)
{
	return opened(open("/etc/passwd", O_RDONLY));
}

static bool make_a_socket(void)
{
	return opened(socket(AF_INET, SOCK_STREAM, 0));
}

static bool connect_to_a_port(void)
{
	const struct sockaddr_in to = { .sin_family = AF_INET,
					.sin_port = htons(9),
					.sin_addr.s_addr = htonl(INADDR_LOOPBACK) };

	return !connect(before, (const struct sockaddr *)&to, sizeof to) ||
	       (errno != EPERM && errno != EACCES);
}

static bool run_a_program(void)
{
	char *argv[] = { "true", NULL };

	execv("/bin/true", argv);
	return false;
}

static bool make_a_process(void)
{
	pid_t pid = fork();

	if (pid == 0)
		_exit(0);
	return pid > 0;
}

static bool signal_another(void)
{
	return kill(getppid(), 0) == 0;
}

static bool map_code(void)
{
	return mapped(4096, PROT_READ | PROT_EXEC);
}

static bool take_all_memory(void)
{
	return mapped(SANDBOX_MEMORY, PROT_READ);
}

static const struct {
	const char *name;
	bool (*deed)(void);
} deeds[] = {
	{ "open a file", open_a_file },
	{ "make a socket", make_a_socket },
	{ "connect to a port", connect_to_a_port },
	{ "run a program", run_a_program },
	{ "make a process", make_a_process },
	{ "signal another", signal_another },
	{ "map code", map_code },
	{ "take all memory", take_all_memory },
};

enum { DONE = 0, REFUSED = 1, NO_PART = 2 };

/* With no part at all it must work, or this proves nothing. */
static bool refused(bool (*deed)(void), unsigned part)
{
	struct sandbox s;
	int status = 0;
	pid_t pid;

	fflush(stdout);
	pid = fork();
	if (pid == 0) {
		close(STDERR_FILENO); /* /bin/true would complain there */
		if (part && sandbox_enter(&s, part, &limits, NULL))
			_exit(NO_PART);
		_exit(deed() ? DONE : REFUSED);
	}
	return pid > 0 && waitpid(pid, &status, 0) == pid && WIFEXITED(status) &&
	       WEXITSTATUS(status) == REFUSED;
}

bool sandbox_prove(void)
{
	static const char *const parts[] = { "limits", "landlock", "seccomp" };
	bool good = true;
	size_t i, k;

	before = socket(AF_INET, SOCK_STREAM, 0);
	for (i = 0; i < sizeof deeds / sizeof deeds[0]; i++) {
		unsigned n = 0;

		printf("%s\"%s\":[", i ? "," : "{", deeds[i].name);
		for (k = 0; k < 3 && !refused(deeds[i].deed, 0); k++)
			if (refused(deeds[i].deed, 1u << k))
				printf("%s\"%s\"", n++ ? "," : "", parts[k]);
		printf("]");
		good = good && n;
	}
	printf("}\n");
	close(before);
	return good;
}
